package child

import (
	"os"
	"testing"
)

// After the data directory was deleted, the agent marks and removes the files that Atlantis has written since.
func TestDeletedDataDirectory(t *testing.T) {
	s := Settings{DataDir: t.TempDir()}
	d := openDisk(t, s)
	check(t, os.RemoveAll(s.DataDir))
	head := writeFile(t, s.DataDir+"/repos/a/b/1/default/.git/HEAD", "")
	if pulls, err := d.Pulls(); err != nil || len(pulls) != 1 {
		t.Errorf("pull requests: %v, %v", pulls, err)
	}
	check(t, d.Mark("a/b", 1, "mark"))
	if mark := d.Marked("a/b", 1); mark != "mark" {
		t.Errorf("mark: %q", mark)
	}
	check(t, d.Remove("a/b", 1))
	if _, err := os.Stat(head); err == nil {
		t.Error("the clone is left")
	}
}
