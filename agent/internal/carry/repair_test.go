package carry

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/archive"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
)

// A lost archive is packed again only from intact files, and its loss hides no damage.
func TestLostArchive(t *testing.T) {
	for name, lose := range map[string]func(string) error{"deleted": os.Remove, "emptied": func(name string) error { return os.Truncate(name, 0) }} {
		t.Run(name, func(t *testing.T) {
			dir, id := t.TempDir(), ledger.PullID{Repo: "a/b", Number: 1}
			plan := dir + "/repos/a/b/1/default/default.tfplan"
			must(t, errors.Join(os.MkdirAll(filepath.Dir(plan), 0o700), os.WriteFile(plan, []byte("plan"), 0o600)))
			store, err := archive.Open(dir, "", archive.Limits{MaxArchive: 1 << 20, MaxTotal: 1 << 20})
			must(t, err)
			defer store.Close()
			c := New(store, ledger.Replica{}, ledger.NewMirror(), &peer.Network{})
			digest, err := c.Pack(t.Context(), id)
			must(t, err)
			blob := dir + "/lockcluster/archives/" + digest

			must(t, lose(blob))
			must(t, c.CheckPresent(t.Context(), id, digest))
			must(t, c.Recover(t.Context(), id, digest))
			must(t, c.Restore(t.Context(), id, digest))

			must(t, errors.Join(lose(blob), os.Remove(plan)))
			if err := c.CheckPresent(t.Context(), id, digest); !errors.Is(err, archive.ErrIncomplete) {
				t.Errorf("got %v, want %v", err, archive.ErrIncomplete)
			}
			if c.Recover(t.Context(), id, digest) == nil {
				t.Error("files without the plan were archived")
			}
		})
	}
}
