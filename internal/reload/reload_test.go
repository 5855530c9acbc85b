package reload

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// An empty, half-written or missing file keeps the last good value, and is logged once.
func TestLastGoodValueStays(t *testing.T) {
	const block, missing = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "missing"
	var log strings.Builder
	path := filepath.Join(t.TempDir(), "file")
	f := Files[string]{Paths: []string{path}, Log: slog.New(slog.NewTextHandler(&log, nil)), Parse: func(texts [][]byte) (string, error) {
		if len(texts[0]) == 0 {
			return "", errors.New("empty")
		}
		return string(texts[0]), nil
	}}
	for _, step := range []struct{ content, want string }{
		{missing, ""}, {"old", "old"}, {"", "old"}, {"", "old"}, {missing, "old"}, {block + block[:30], "old"}, {block + block, block + block}, {"\ufeffnew", "new"},
	} {
		err := os.WriteFile(path, []byte(step.content), 0o600)
		if step.content == missing {
			err = os.Remove(path)
		}
		if err != nil {
			t.Fatal(err)
		}
		if got, err := f.Get(); got != step.want || (err != nil) != (step.want == "") {
			t.Errorf("with %q: got %q (error: %v), want %q", step.content, got, err, step.want)
		}
	}
	if strings.Count(log.String(), "cannot reload") != 3 {
		t.Errorf("want three warnings:\n%s", &log)
	}
}
