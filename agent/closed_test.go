package agent_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Each case has a project of its name. They share the minute between the forge's two answers.
func TestLocksOfClosedPullsFreeThemselves(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	unqueued := []string{"missing", "failing", "reopened", "pushed", "imported"}
	f := newFleet(t, atlantistest.Options{RunSteps: true, Projects: append([]string{"dropped"}, unqueued...)}).pair()
	store := f.ledgerStore()
	closeSilently := func(project string) *atlantistest.Pull {
		p := f.Open(project)
		f.expectTurn(p, project)
		p.Forge.Close()
		return p
	}
	missing, failing, reopened, dropped := closeSilently("missing"), closeSilently("failing"), closeSilently("reopened"), closeSilently("dropped")
	pushed, imported := f.pushAfterClose("pushed"), f.importClosed(store, "imported")
	clone := filepath.Join(f.DataDir(f.await(dropped, "", agent.StateReady).Owner), "repos", atlantistest.RepoName, strconv.Itoa(dropped.Number))
	if _, err := os.Stat(clone); err != nil {
		t.Fatal(err)
	}

	f.Open(unqueued...).Expect("locked by") // the queue is off
	f.awaitReads(1, missing.Forge, failing.Forge, reopened.Forge, pushed.Forge, imported)
	missing.Forge.FailReads(http.StatusNotFound)
	failing.Forge.FailReads(http.StatusInternalServerError)
	f.sides(reopened)
	reopened.Reopen().Forge.Close() // only the webhook, which the other replica receives, contradicts the two answers

	f.run("cluster", "feature", "enable", "priority-queuing")
	began, waiter := time.Now(), f.Open("dropped")
	waiter.Expect(position(1))
	dropped.ExpectNotice("closed", "locks were released")
	released := time.Since(began)
	f.expectHandoff(waiter, "dropped")
	t.Logf("dropped close: released %s after the waiter opened, with %d requests", released.Round(time.Second), dropped.Forge.AgentReads())
	if released < time.Minute {
		t.Error("the two answers were less than a minute apart")
	}
	pushed.ExpectNotice("locks were released")
	f.awaitReads(2, missing.Forge, failing.Forge, reopened.Forge)
	f.awaitForgotten(dropped.Number, pushed.Number, imported.Number)
	f.expectLocked(store, "dropped", "failing", "missing", "reopened")
	if _, err := os.Stat(clone); !os.IsNotExist(err) || len(dropped.Unread()) > 0 {
		t.Errorf("after the release: the clone: %v, further comments: %+v", err, dropped.Unread())
	}
	if shown := f.run("pulls", "show", nameOf(dropped)); !strings.Contains(shown, " released ") {
		t.Errorf("the history lacks the release:\n%s", shown)
	}

	for want, args := range map[string][]string{
		"repeat with --yes":  {"pulls", "forget", nameOf(missing)},
		"is busy with apply": {"pulls", "forget", busyRepo + "#1", "--yes"},
	} {
		if _, err := f.nodes.Run(t.Context(), args...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", args, err, want)
		}
	}
	f.idle = true
	f.start("c", "--keep-closed-locks")
	if v, err := store.View(t.Context()); err != nil || v.ReleasesClosed() {
		t.Errorf("--keep-closed-locks has no effect (error: %v)", err)
	}
	for _, number := range []int{missing.Number, f.importClosed(store, "imported").Number} {
		f.run("pulls", "forget", fmt.Sprint(atlantistest.RepoName, "#", number), "--yes", "--timeout="+patience.String())
	}
	f.expectLocked(store, "dropped", "failing", "reopened")
}

func (f *fleet) ledgerStore() *ledger.Store {
	f.t.Helper()
	c, err := client.New(client.Config{Endpoints: f.nodes.GRPC(), ExactValues: true})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = c.Close() })
	return &ledger.Store{Client: c, Namespace: lockcluster.DefaultNamespace}
}

// pushAfterClose returns a closed pull request whose late push event has taken a project's lock again.
func (f *fleet) pushAfterClose(project string) *atlantistest.Pull {
	f.t.Helper()
	p := f.Open(project)
	f.expectTurn(p, project)
	push, err := p.Forge.Push(fakeforge.Files{project + "/late.tf": ""})
	if err != nil {
		f.t.Fatal(err)
	}
	p.Close().Expect("Locks and plans deleted")
	if err := f.Forge.Send(f.t.Context(), f.Forge.Webhook(), push).Err; err != nil {
		f.t.Fatal(err)
	}
	f.expectTurn(p, project)
	return p
}

// importClosed returns a closed pull request that holds a project's lock, and of which no agent has had a webhook.
func (f *fleet) importClosed(store *ledger.Store, project string) *fakeforge.Pull {
	f.t.Helper()
	pull, _, err := f.Repo.Open(fakeforge.Files{project + "/old.tf": ""})
	if err != nil {
		f.t.Fatal(err)
	}
	pull.Close()
	host, _, _ := strings.Cut(f.Forge.Host, ":")
	res, err := store.Write(f.t.Context(), ledger.Fence{}, lockcluster.Acquire{
		Key:   lockcluster.Key{Namespace: store.Namespace, Repo: atlantistest.RepoName, Path: project, Workspace: "default"},
		Owner: lockcluster.Owner{Host: host, Repo: atlantistest.RepoName, Pull: pull.Number},
	})
	if res.Status != lockcluster.StatusGranted {
		f.t.Fatalf("%s (error: %v)", res.Status, err)
	}
	return pull
}

func (f *fleet) awaitReads(n int, pulls ...*fakeforge.Pull) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		for _, p := range pulls {
			if p.AgentReads() < n {
				return fmt.Errorf("the agents have read #%d %d times, want %d", p.Number, p.AgentReads(), n)
			}
		}
		return nil
	})
}

func (f *fleet) awaitForgotten(numbers ...int) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		pulls, err := f.pulls()
		if slices.ContainsFunc(pulls, func(p agent.Pull) bool { return slices.Contains(numbers, p.Pull) }) {
			return fmt.Errorf("one of %v is still listed: %+v", numbers, pulls)
		}
		return err
	})
}

// expectLocked checks that exactly these projects, sorted by name, are locked.
func (f *fleet) expectLocked(store *ledger.Store, want ...string) {
	f.t.Helper()
	locks, _, err := store.Client.CollectLocks(f.t.Context(), client.LockFilter{})
	var got []string
	for _, l := range locks {
		got = append(got, l.Key.Path)
	}
	if !slices.Equal(got, want) {
		f.t.Fatalf("locked: %q, want %q (error: %v)", got, want, err)
	}
	f.t.Logf("locked: %q", got)
}
