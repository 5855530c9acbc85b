package space

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/diskspace"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Bytes, inodes and a read-only mount each count, in any of the directories.
func TestCheck(t *testing.T) {
	for name, c := range map[string]struct {
		files, kib int // on a volume of 1000 inodes and 1000 KiB
		flags      uintptr
		want       Shortage
		cause      string
	}{
		"room":        {files: 1, kib: 880},
		"few bytes":   {files: 1, kib: 920, want: Low, cause: "MiB left"},
		"last bytes":  {files: 1, kib: 996, want: Full, cause: "MiB left"},
		"no bytes":    {files: 1, kib: 1000, want: Full, cause: "no space left"},
		"few inodes":  {files: 949, want: Low, cause: "inodes left"},
		"last inodes": {files: 997, want: Full, cause: "inodes left"},
		"read-only":   {flags: syscall.MS_RDONLY, want: Full, cause: "read-only"},
	} {
		t.Run(name, func(t *testing.T) {
			roomy, dir := testutil.Volume(t, 1<<20), testutil.Volume(t, 1000<<10)
			if err := syscall.Mount("", dir, "", syscall.MS_REMOUNT|c.flags, "nr_inodes=1000"); err != nil {
				t.Fatal(err)
			}
			for i := range c.files {
				if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), make([]byte, c.kib<<10), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if got, cause := Check(roomy, dir, roomy+"/missing"); got != c.want || !strings.Contains(cause, c.cause) {
				t.Errorf("got %d (%s), want %d (%s)", got, cause, c.want, c.cause)
			}
		})
	}
}

// A large volume needs no tenth, and one that states no size needs nothing.
func TestHeadroomIsBounded(t *testing.T) {
	for _, a := range []diskspace.Amount{{Total: 1 << 40, Free: 1 << 30}, {}} {
		if got := shortageOf(a, headroomBytesMax); got != None {
			t.Errorf("%+v has shortage %d", a, got)
		}
	}
}
