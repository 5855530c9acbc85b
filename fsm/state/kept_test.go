package state_test

import (
	"bytes"
	"strconv"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// keepRig applies one request per entry, under a request id, in a state with queues and events.
type keepRig struct {
	t     *testing.T
	mem   *state.Mem
	level int
}

func newKeepRig(t *testing.T) *keepRig {
	t.Helper()
	r := &keepRig{t: t, mem: state.NewMem(), level: command.LevelReplicas}
	r.want(lockcluster.StatusApplied, lockcluster.SetConfig{Settings: []lockcluster.Setting{
		{Name: lockcluster.FeaturePriorities.Setting(), Value: "true"}, {Name: lockcluster.FeatureEvents.Setting(), Value: "true"},
	}})
	return r
}

func (r *keepRig) want(status lockcluster.Status, req lockcluster.Request) (res lockcluster.Result) {
	r.t.Helper()
	index, _ := r.mem.Position()
	r.mem.Update(index+1, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: index + 1, Term: 1, Level: r.level, Now: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)})
		res = a.Do(command.Command{ID: lockcluster.RequestID{ClientID: "c", Sequence: index + 1}, Request: req})
		a.End()
	})
	if res.Status != status {
		r.t.Fatalf("%T: %s %s, want %s", req, res.Status, res.Text, status)
	}
	if err := state.CheckInvariants(r.mem.View()); err != nil {
		r.t.Fatal(err)
	}
	return res
}

// expire ends the only lease of a kind.
func (r *keepRig) expire(kind lockcluster.RecordKind) {
	r.t.Helper()
	req := lockcluster.Expire{Namespace: "default", Kind: kind, Term: 1}
	state.Leases(r.mem.View(), func(l state.Lease) bool {
		if l.Kind == kind {
			req.Key, req.LeaseEpoch = l.Key, l.Epoch
		}
		return true
	})
	r.want(lockcluster.StatusExpired, req)
}

func (r *keepRig) wantHolder(dir string, pull int) {
	r.t.Helper()
	got := 0
	if l := state.GetLock(r.mem.View(), "default", planOf(0, dir).Key.Text()); l != nil {
		got = l.Owner.Pull
	}
	if got != pull {
		r.t.Fatalf("%s is held by #%d, want #%d", dir, got, pull)
	}
}

func planOf(pull int, dir string) lockcluster.Acquire {
	return lockcluster.Acquire{
		Key:   lockcluster.Key{Namespace: "default", Repo: "org/app", Path: dir, Workspace: "default"},
		Owner: lockcluster.Owner{Host: "github.com", Repo: "org/app", Pull: pull},
	}
}

func queuedPlan(pull int, dir string) lockcluster.AcquireBatch {
	return lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{planOf(pull, dir)}, Wait: true}
}

func planRelease(dir string, keep time.Duration) lockcluster.Release {
	return lockcluster.Release{Namespace: "default", Text: planOf(0, dir).Key.Text(), Keep: keep}
}

// replanning returns a state in which lock a is kept for #1, which holds b, while #2 waits for a.
func replanning(t *testing.T) (*keepRig, lockcluster.Token) {
	t.Helper()
	r := newKeepRig(t)
	r.want(lockcluster.StatusGranted, planOf(1, "a"))
	r.want(lockcluster.StatusGranted, planOf(1, "b"))
	r.want(lockcluster.StatusWaiting, queuedPlan(2, "a"))
	released := r.want(lockcluster.StatusReleased, planRelease("a", time.Minute))
	r.wantHolder("a", 0)
	return r, released.Token
}

func TestKeptLockGoesBackToItsOwner(t *testing.T) {
	r, token := replanning(t)
	r.want(lockcluster.StatusHeld, planOf(3, "a"))
	r.want(lockcluster.StatusApplied, lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{Namespace: "default", Actor: "ops", Reason: "freeze"}})
	r.want(lockcluster.StatusHeld, planOf(1, "c"))
	r.want(lockcluster.StatusGranted, planOf(1, "a"))

	late := planRelease("a", 0)
	late.Guard.Token = token
	r.want(lockcluster.StatusNotHolder, late)
}

func TestKeptLockIsHandedOver(t *testing.T) {
	for name, end := range map[string]func(*keepRig, lockcluster.Token){
		"timeout": func(r *keepRig, _ lockcluster.Token) { r.expire(lockcluster.RecordKept) },
		"unlock":  func(r *keepRig, _ lockcluster.Token) { r.want(lockcluster.StatusReleased, planRelease("b", 0)) },
		"close": func(r *keepRig, _ lockcluster.Token) {
			r.want(lockcluster.StatusReleased, lockcluster.ReleaseByPull{Namespace: "default", Repo: "org/app", Pull: 1})
		},
		"token": func(r *keepRig, token lockcluster.Token) {
			again := planRelease("a", 0)
			again.Guard.Token = token
			r.want(lockcluster.StatusNotFound, again)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, token := replanning(t)
			end(r, token)
			r.wantHolder("a", 2)
		})
	}
}

// Without a queue a released lock is free for all, as in Redis; a request that waits starts one.
func TestKeptLockWithoutQueue(t *testing.T) {
	r := newKeepRig(t)
	r.want(lockcluster.StatusGranted, planOf(1, "a"))
	r.want(lockcluster.StatusReleased, planRelease("a", time.Minute))
	r.want(lockcluster.StatusGranted, planOf(2, "a"))
	r.want(lockcluster.StatusReleased, planRelease("a", time.Minute))
	r.want(lockcluster.StatusWaiting, queuedPlan(3, "a"))
	r.want(lockcluster.StatusGranted, planOf(2, "a"))
}

func TestNothingIsKeptBelowLevelReplicas(t *testing.T) {
	r := newKeepRig(t)
	r.level = command.LevelGate
	r.want(lockcluster.StatusGranted, planOf(1, "a"))
	r.want(lockcluster.StatusWaiting, queuedPlan(2, "a"))
	r.want(lockcluster.StatusReleased, planRelease("a", time.Minute))
	r.wantHolder("a", 2)
}

func TestKeptLocksAreBounded(t *testing.T) {
	testutil.Long(t)
	mem := state.NewMem()
	mem.Update(1, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: 1, Term: 1, Level: command.LevelReplicas})
		for i := range lockcluster.KeptMax + 1 {
			a.Apply(planOf(1, strconv.Itoa(i)))
			res := a.Apply(planRelease(strconv.Itoa(i), time.Minute))
			if res.Status != lockcluster.StatusReleased || (res.Code == lockcluster.CodeKeptLimit) != (i == lockcluster.KeptMax) {
				t.Fatalf("release %d: %s, code %q", i, res.Status, res.Code)
			}
		}
	})
}

// keptRecords is a state with a kept lock, a heartbeat, and an answer, a ticket and an event with a code.
func keptRecords(t *testing.T) *state.Mem {
	t.Helper()
	r, _ := replanning(t)
	r.want(lockcluster.StatusHeld, planOf(3, "a"))
	wait := queuedPlan(4, "a")
	wait.Heartbeat = 15 * time.Second
	r.want(lockcluster.StatusWaiting, wait)
	r.expire(lockcluster.RecordHeartbeat)
	ticket := r.want(lockcluster.StatusWaiting, wait).Ticket
	r.want(lockcluster.StatusApplied, lockcluster.KeepAlive{Namespace: "default", Ticket: ticket})
	return r.mem
}

// The text of a coded result is rendered for whoever reads it, and is in no record.
func TestCodedTextsAreNotStored(t *testing.T) {
	view := keptRecords(t).View()
	refusal, err := state.Remembered(view, lockcluster.RequestID{ClientID: "c", Sequence: 6}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for code, res := range map[lockcluster.Code]lockcluster.Result{
		lockcluster.CodeKept: *refusal, lockcluster.CodeNoHeartbeat: state.GetTicket(view, "default", 2).Result,
	} {
		if res.Code != code || res.Text != code.Text(res.Args) || res.Text == code.Text(nil) {
			t.Fatalf("code %q with text %q, want %q", res.Code, res.Text, code)
		}
		view.Scan("", "", func(key string, value []byte) bool {
			if bytes.Contains(value, []byte(res.Text)) {
				t.Errorf("table %q stores the text %q", key[0], res.Text)
			}
			return true
		})
	}
}
