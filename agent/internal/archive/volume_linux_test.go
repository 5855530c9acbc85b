package archive

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/space"
	"github.com/lockcluster/lockcluster/internal/diskspace"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Whatever their limit, copies take at most half of the volume, and its last fifth only for a move.
func TestCopiesLeaveRoomForPlans(t *testing.T) {
	const mib = 1 << 20
	for plans, want := range map[int64]int64{0: 200, 295: 20} {
		volume := testutil.Volume(t, 400*mib)
		s := open(t, volume+"/data", "", Limits{MaxArchive: 2 << 30, MaxTotal: 20 << 30})
		f, err := os.Create(volume + "/plans")
		check(t, err)
		check(t, errors.Join(diskspace.Allocate(f, plans*mib+1), f.Close()))
		for blob := make([]byte, 10*mib); err == nil; blob[0]++ {
			err = s.Put(t.Context(), fmt.Sprintf("%x", sha256.Sum256(blob)), bytes.NewReader(blob))
		}
		expectError(t, err, ErrFull)
		if got := s.Used() / mib; got != want {
			t.Errorf("beside %d MiB of plans, copies take %d of 400 MiB, want %d", plans, got, want)
		}
		moved := bytes.Repeat([]byte("m"), 60*mib)
		err = s.Put(space.ForMove(t.Context()), fmt.Sprintf("%x", sha256.Sum256(moved)), bytes.NewReader(moved))
		if (err == nil) != (plans > 0) {
			t.Errorf("a move beside %d MiB of plans: %v", plans, err)
		}
		check(t, os.RemoveAll(volume+"/data"))
		check(t, os.Remove(f.Name()))
	}
}

func TestFullDisk(t *testing.T) {
	volume := testutil.Volume(t, 2<<20)
	s := open(t, volume+"/data", "", roomy)
	file := s.dataDir + "/repos/a/b/1/default/file"
	writeFile(t, file, strings.Repeat("x", 600<<10), 0o600)
	digest := pack(t, s, 1)
	_, err := s.Pack(t.Context(), "a/b", 1)
	expectError(t, err, ErrFull)

	check(t, os.Remove(file))
	testutil.Fill(t, volume+"/filler")
	expectError(t, s.Restore(t.Context(), digest, "a/b", 1), ErrFull)
	expectFiles(t, s.dataDir+"/repos", nil)
	check(t, os.Remove(volume+"/filler"))
	check(t, s.Restore(t.Context(), digest, "a/b", 1))
}
