package archive

import (
	"os"
	"path/filepath"
	"testing"
)

// Whatever is deleted or damaged under an open store is noticed and restored.
func TestDamagedFiles(t *testing.T) {
	const plan, plugin = "/plans" + firstClone + "/default.tfplan", "/data/plugin-cache/" + provider + "/plugin"
	resize := func(size int64) func(string) error {
		return func(name string) error { return os.Truncate(name, size) }
	}
	zero := func(name string) error { // keeps the size and the time, as a power loss can
		info, _ := os.Stat(name)
		writeFile(t, name, string(make([]byte, info.Size())), info.Mode())
		return os.Chtimes(name, info.ModTime(), info.ModTime())
	}
	for name, tc := range map[string]struct {
		path    string
		damage  func(string) error
		present error
	}{
		"empty plan":         {plan, resize(0), ErrIncomplete},
		"truncated plan":     {plan, resize(3), nil},
		"zeroed plan":        {plan, zero, nil},
		"no plan directory":  {"/plans", os.RemoveAll, ErrIncomplete},
		"no clones":          {"/data/repos", os.RemoveAll, ErrIncomplete},
		"no .git":            {"/data" + firstClone + "/.git", os.RemoveAll, ErrIncomplete},
		"no plugin cache":    {"/data/plugin-cache", os.RemoveAll, ErrIncomplete},
		"no provider file":   {plugin, os.Remove, ErrIncomplete},
		"truncated provider": {plugin, resize(3), ErrIncomplete},
	} {
		t.Run(name, func(t *testing.T) {
			s := planned(t, roomy)
			top, digest := filepath.Dir(s.dataDir), pack(t, s, 1)
			before := s.Matches(t.Context(), digest, "a/b", 1)
			check(t, tc.damage(top+tc.path))
			if after := s.Matches(t.Context(), digest, "a/b", 1); !before || after {
				t.Errorf("the files match the archive: before the damage %t, after it %t", before, after)
			}
			expectError(t, s.CheckPresent(t.Context(), digest, "a/b", 1), tc.present)

			check(t, s.Restore(t.Context(), digest, "a/b", 1))
			check(t, s.CheckPresent(t.Context(), digest, "a/b", 1))
			expectContent(t, top+plan, "plan of "+firstClone)
			expectContent(t, s.dataDir+firstClone+"/provider/plugin", "provider binary")
		})
	}
}

// Deleted archives stop counting toward the limit, and can be stored again.
func TestDeletedStore(t *testing.T) {
	s := planned(t, roomy)
	digest, used := pack(t, s, 1), s.Used()
	check(t, os.RemoveAll(s.dataDir+"/lockcluster"))
	if s.Complete(digest) || pack(t, s, 1) != digest || !s.Complete(digest) {
		t.Error("the archive was not missed, or not stored again")
	}
	check(t, s.Keep(nil))
	if s.Used() != used {
		t.Errorf("%d bytes are used, want %d", s.Used(), used)
	}
}
