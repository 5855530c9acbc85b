package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/auth"
)

// Atlantis runs code from pull requests, which can read the token: it must not be the cluster key.
func TestAgentInitRejectsBadTokens(t *testing.T) {
	dir := t.TempDir()
	key, short := filepath.Join(dir, "key"), filepath.Join(dir, "short")
	for path, text := range map[string]string{key: auth.NewKey().Text(), short: "secret"} {
		if err := auth.WriteNew(path, text); err != nil {
			t.Fatal(err)
		}
	}
	for _, token := range []string{key, short, filepath.Join(dir, "missing"), ""} {
		code, _, stderr := command(t, nil, "agent-init", dir, "--cluster-key-file", key, "--token-file", token)
		if code != 2 || !strings.Contains(stderr, "--token-file") {
			t.Errorf("--token-file %q: exit code %d: %s", token, code, stderr)
		}
	}
}
