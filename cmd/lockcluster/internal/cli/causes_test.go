package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Too many arguments are refused with their number and the limit, before any connection.
func TestTooManyArguments(t *testing.T) {
	keys := slices.Repeat([]string{"acme/infra/./default/"}, 101)
	acquire := []string{"locks", "acquire", "--owner=ci"}
	for _, arguments := range [][]string{
		slices.Concat(acquire, keys),
		slices.Concat(acquire, []string{"--batch"}, keys),
		slices.Concat([]string{"cluster", "feature", "enable"}, keys),
	} {
		code, _, text := command(t, nil, append(arguments, "--endpoints="+testutil.FreeAddr(t))...)
		if code != 2 || !strings.Contains(text, "got 101, and the limit is 100") {
			t.Errorf("%s: exit code %d, %s", arguments[:4], code, text)
		}
	}
}

// An invisible character is named if it causes an error, and only then.
func TestInvisibleCharactersInYAML(t *testing.T) {
	for text, want := range map[string]string{
		"node-id:\u00a0n1\ndata-dir: /d\n":              ":1: column 9 has a no-break space (U+00A0): replace it",
		"# a\u00a0b\nlocks:\n\u00a0\u00a0timeout: 3s\n": ":3: column 1 has a no-break space",
		"\ufefflocks:\r\n  retries: 3\u202f\r\n":        ":2: column 13 has a special space (U+202F)",
		"node\u200b-id: n1\n":                           ":1: column 5 has an invisible character (U+200B): delete it",
		"node-id: n1\n\x1a":                             ":2: column 1 has an invisible character (U+001A)",
		"data-dir: /a\u00a0b\nnode: n1\n":               `unknown key "node"`,
	} {
		file := filepath.Join(t.TempDir(), "node.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, out, diagnostics := command(t, nil, "config", "validate", file)
		out += diagnostics
		if !strings.Contains(out, want) || strings.Contains(out, "column") != strings.Contains(want, "column") {
			t.Errorf("%q: want %q, got %s", text, want, out)
		}
	}
}
