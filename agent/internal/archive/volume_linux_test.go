package archive

import (
	"os"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

func TestFullDisk(t *testing.T) {
	volume := testutil.Volume(t, reserve+3<<19)
	s := open(t, volume+"/data", "", roomy)
	file := s.dataDir + "/repos/a/b/1/default/file"
	writeFile(t, file, strings.Repeat("x", 600<<10), 0o600)
	digest := pack(t, s, 1)
	_, err := s.Pack(t.Context(), "a/b", 1)
	expectError(t, err, ErrFull) // only the reserve is left

	check(t, os.Remove(file))
	testutil.Fill(t, volume+"/filler")
	expectError(t, s.Restore(t.Context(), digest, "a/b", 1), ErrFull)
	expectFiles(t, s.dataDir+"/repos", nil)
	check(t, os.Remove(volume+"/filler"))
	check(t, s.Restore(t.Context(), digest, "a/b", 1))
}
