package owner

import (
	"errors"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/agent/internal/space"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// With little space only a plan moves a pull request, and with none any command, once the previous one has ended.
func TestNeedsSpace(t *testing.T) {
	for _, c := range []struct {
		shortage space.Shortage
		phase    rules.Phase
		next     string
		todo     int
		want     bool
	}{
		{space.None, rules.Idle, forge.Plan, 0, false},
		{space.Low, rules.Idle, forge.Plan, 0, true},
		{space.Low, rules.Leaving, ledger.NameAutoplan, 0, true},
		{space.Low, rules.Idle, forge.Apply, 0, false},
		{space.Low, rules.Idle, ledger.NameLabels, 1, true},
		{space.Full, rules.Idle, forge.Apply, 0, true},
		{space.Full, rules.Idle, ledger.NameLabels, 0, false},
		{space.Full, rules.Running, ledger.NameClose, 0, false},
	} {
		p := pull{rules: rules.Pull{Phase: c.phase, State: ledger.State{Todo: make([]ledger.Command, c.todo)}}}
		if got := p.needsSpace(c.shortage, []ledger.Entry{{Order: ledger.OrderOwn}, {Command: c.next}}); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

// A full replica deletes the files of pull requests that have moved, and gives up one whose files it cannot delete.
func TestFilesOfAFullReplica(t *testing.T) {
	testutil.Long(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, log, plans := t.Context(), slog.New(slog.DiscardHandler), t.TempDir()
	must(os.Symlink(testutil.Volume(t, 1<<20), plans+"/repos")) // the open lock files would prevent a remount
	disk, err := child.OpenDisk(ctx, child.Settings{DataDir: t.TempDir(), PlanDir: plans}, log)
	must(err)
	defer disk.Close()
	t.Cleanup(e2e.RemoveBinary)
	c, err := client.New(client.Config{Endpoints: e2e.Start(t, 1).GRPC(), ExactValues: true})
	must(err)
	defer c.Close()
	store := &ledger.Store{Client: c, Namespace: lockcluster.DefaultNamespace}
	replicas := []ledger.Replica{{Name: "full", Boot: "1", Shortage: space.Full}, {Name: "other", Boot: "2"}}
	var fences []ledger.Fence
	for i, r := range replicas {
		registration, err := store.Admit(ctx, r, time.Hour)
		must(err)
		testutil.WaitFor(t, time.Minute, func() error { return registration.Renew(ctx, nil) })
		fence, err := store.Claim(ctx, ledger.PullID{Host: "forge.example", Repo: "a/b", Number: i + 1}, ledger.Owner{}, r)
		must(errors.Join(err, disk.Mark("a/b", i+1, "mark")))
		fences = append(fences, fence)
	}
	m := &Manager{Config: Config{Store: store, Mirror: ledger.NewMirror(), Self: replicas[0], Disk: disk, Log: log}}
	go m.Mirror.Follow(ctx, store)
	must(m.Mirror.Sync(ctx, store))

	m.sweep(ctx)
	if own, moved := disk.Marked("a/b", 1), disk.Marked("a/b", 2); own == "" || moved != "" {
		t.Errorf("after a sweep, the marks are %q for its own pull request and %q for the other's", own, moved)
	}

	must(os.MkdirAll(plans+"/repos/a/b/1/default", 0o700))
	must(syscall.Mount("", plans+"/repos", "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	_, err = newPull(m, fences[0], nil).perform(ctx, rules.RemoveFiles{})
	if !errors.Is(err, ledger.ErrFenced) || !errors.Is(store.Check(ctx, fences[0]), ledger.ErrFenced) {
		t.Errorf("the ownership has not ended on a read-only volume: %v", err)
	}
}
