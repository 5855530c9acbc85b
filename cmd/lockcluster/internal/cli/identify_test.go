package cli

import (
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/auth"
)

// Where no encrypted connection can be made, the answer is why, and which file to give.
func TestNodesThatAreNotTrusted(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	open := func(keyFile string) *auth.Certificates {
		c, err := auth.Open(auth.Options{KeyFile: keyFile, Node: "n1"})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	otherKey, token := file("other.key", auth.NewKey().Text()), file("token", auth.NewToken())
	otherCA := file("other.pem", string(open(otherKey).CAs()))
	nodes := open(file("cluster.key", auth.NewKey().Text()))
	serve := func(handshake func(net.Conn)) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				go func() {
					defer conn.Close()
					handshake(conn)
				}()
			}
		}()
		return l.Addr().String()
	}
	encrypted := serve(func(conn net.Conn) { _ = tls.Server(conn, nodes.ServerConfig("h2")).Handshake() })
	plain := serve(func(conn net.Conn) {
		_, _ = conn.Read(make([]byte, 1<<10))
		_, _ = conn.Write([]byte("\x00\x00\x00\x04\x00\x00\x00\x00\x00")) // the settings of HTTP/2
	})
	const makes = `"lockcluster tls ca > ca.pem" makes; whoever has the cluster key can run that`
	for _, c := range []struct {
		flags []string
		at    string
		want  []string
	}{
		{[]string{"--token-file", token}, encrypted, []string{"does not know the certificates", "--ca-file (LOCKCLUSTER_CA_FILE)", makes}},
		{[]string{"--token-file", token, "--ca-file", otherCA}, encrypted, []string{otherCA, "of another cluster", makes}},
		{[]string{"--cluster-key-file", otherKey}, encrypted, []string{"another cluster key than " + otherKey, "--cluster-key-file"}},
		{[]string{"--token-file", token}, plain, []string{"do not encrypt", "leave out"}},
	} {
		t.Run(strings.Join(c.want[:1], ""), func(t *testing.T) {
			t.Parallel()
			code, _, diagnostics := command(t, nil, append([]string{"locks", "list", "--timeout", "1m", "--endpoints", c.at}, c.flags...)...)
			for _, want := range append(c.want, c.at) {
				if code != 1 || !strings.Contains(diagnostics, want) {
					t.Errorf("%q: exit code %d, want %q in %s", c.flags, code, want, diagnostics)
				}
			}
			for _, chain := range []string{"no leader", "cannot be reached", "x509", "tls:"} {
				if strings.Contains(diagnostics, chain) {
					t.Errorf("%q: %q stands in %s", c.flags, chain, diagnostics)
				}
			}
		})
	}
}

// Whoever gives a key or token where the name of its file is wanted does not find it on the screen, and reads what to give.
func TestSecretInPlaceOfItsFile(t *testing.T) {
	key, token := auth.NewKey().Text(), auth.NewToken()
	for _, arguments := range [][]string{
		{"server", "--cluster-key-file", key, "--node-id", "n1", "--data-dir", t.TempDir(), "--initial-cluster", "n1=127.0.0.1:1"},
		{"cluster", "status", "--cluster-key-file", key},
		{"locks", "list", "--token-file", token},
		{"keygen", key},
		{"user", "rotate", token},
		{"user", "list", "--ca-file", token},
	} {
		code, stdout, stderr := command(t, nil, arguments...)
		text := stdout + stderr
		if code == 0 || strings.Contains(text, key) || strings.Contains(text, token) || !strings.Contains(text, "secret itself") {
			t.Errorf("%q: exit code %d, %s", arguments[:2], code, text)
		}
	}
}
