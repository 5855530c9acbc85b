package harness

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/bench/internal/system"
)

// Only data counts as storage, and the memory of a store in this process is unavailable.
func TestFootprint(t *testing.T) {
	dir, data := t.TempDir(), make([]byte, 1<<20)
	_, _ = rand.Read(data) // a file system may compress zeros
	for name, mode := range map[string]os.FileMode{"data": 0o600, "node.log": 0o600, "program": 0o700} {
		if err := os.WriteFile(filepath.Join(dir, name), data, mode); err != nil {
			t.Fatal(err)
		}
	}
	f, err := footprintOf(system.NewBolt().Deployment(), dir)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := (&Result{Footprints: []Footprint{f}}).writeFootprints(&out); err != nil {
		t.Fatal(err)
	}
	if !strings.HasSuffix(strings.Join(strings.Fields(out.String()), " "), "bbolt 1.0 unavailable") {
		t.Errorf("got %s", &out)
	}
}
