package userfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf16"
)

const (
	bom = "\ufeff"
	// textSizeMax bounds a file of keys or certificates; a system's CA bundle has about 200 kB.
	textSizeMax = 4 << 20
	// secretSizeMax bounds a token or a password.
	secretSizeMax = 4 << 10
)

// Text returns the content of a file as UTF-8 without byte order marks. It decodes UTF-16, which
// PowerShell's ">" writes, and drops the marks that concatenated files have at the start of a line.
func Text(b []byte) []byte {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(b) >= 2 && len(b)%2 == 0 && order.Uint16(b) == 0xfeff {
			units := make([]uint16, len(b)/2)
			for i := range units {
				units[i] = order.Uint16(b[2*i:])
			}
			b = []byte(string(utf16.Decode(units)))
		}
	}
	return bytes.ReplaceAll(bytes.TrimPrefix(b, []byte(bom)), []byte("\n"+bom), []byte("\n"))
}

// ReadText returns the [Text] of a file of keys, certificates or another secret.
func ReadText(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, textSizeMax+1))
	if len(b) > textSizeMax {
		return nil, fmt.Errorf("%s is longer than %d bytes", path, textSizeMax)
	}
	return Text(b), err
}

// TrimSecret removes what saving adds to a token or password: a byte order mark, the last line break
// and blank lines after it. Spaces before that break stay, since a password may end with them.
func TrimSecret(s string) string {
	s = strings.TrimPrefix(s, bom)
	end := len(strings.TrimRight(s, " \t\r\n"))
	if i := strings.IndexAny(s[end:], "\r\n"); i >= 0 {
		return s[:end+i]
	}
	return s
}

// ReadSecret returns the token or password in a file. missing says what to do if there is no such file.
func ReadSecret(path, missing string) (string, error) {
	b, err := ReadText(path)
	if err != nil {
		return "", Error(path, err, missing)
	}
	secret := TrimSecret(string(b))
	switch {
	case secret == "":
		return "", fmt.Errorf("%s is empty", path)
	case len(secret) > secretSizeMax:
		return "", fmt.Errorf("%s is longer than %d bytes", path, secretSizeMax)
	}
	return secret, nil
}
