package owner

import (
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

func TestFreezeOfAWorkspaceRefusesWhatMayTouchIt(t *testing.T) {
	freezes := []lockcluster.Maintenance{{Workspace: "prod", Freeze: true}}
	staging := lockcluster.Lock{Key: lockcluster.Key{Path: "a", Workspace: "staging", Project: "a-staging"}}
	prod := lockcluster.Lock{Key: lockcluster.Key{Path: "a", Workspace: "prod", Project: "a-prod"}}
	for _, c := range []struct {
		cmd     forge.Command
		locks   []lockcluster.Lock
		refused bool
	}{
		{forge.Command{Name: forge.Apply}, []lockcluster.Lock{staging}, false},
		{forge.Command{Name: forge.Apply}, []lockcluster.Lock{staging, prod}, true},
		{forge.Command{Name: forge.Apply}, nil, true},
		{forge.Command{Name: forge.Apply, Dir: "a"}, []lockcluster.Lock{prod}, false},
		{forge.Command{Name: forge.Apply, Workspace: "prod"}, []lockcluster.Lock{staging}, true},
		{forge.Command{Name: forge.Apply, Project: "a-staging"}, []lockcluster.Lock{staging, prod}, false},
		{forge.Command{Name: forge.Apply, Project: "a-prod"}, []lockcluster.Lock{staging, prod}, true},
		{forge.Command{Name: forge.Apply, Project: "unplanned"}, []lockcluster.Lock{staging}, true},
		{forge.Command{Name: forge.Apply, Project: "a-.*"}, []lockcluster.Lock{staging}, true},
		{forge.Command{Name: forge.Import}, []lockcluster.Lock{staging}, true},
		{forge.Command{Name: forge.State, Workspace: "staging"}, nil, false},
	} {
		if why := freezeObjection(freezes, workspacesOf(c.cmd, ledger.Status{Locks: c.locks})); (why != "") != c.refused {
			t.Errorf("%q with %d locks: %q", c.cmd.Comment(""), len(c.locks), why)
		}
	}
}
