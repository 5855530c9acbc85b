package pullstatus

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

// statuses are the statuses of projects, by directory.
type statuses = map[string]compat.ProjectPlanStatus

const (
	planErrored  = compat.PlanErrored
	planned      = compat.Planned
	applyErrored = compat.ApplyErrored
	applied      = compat.Applied
	discarded    = compat.PlanDiscarded
)

// pullRequest is the stored state of one pull request, changed the way Atlantis changes it.
type pullRequest struct {
	t      *testing.T
	pull   compat.PullRequest
	stored []byte
	locks  []lockcluster.Lock
	now    time.Time
}

func newPullRequest(t *testing.T) *pullRequest {
	return &pullRequest{t: t, now: time.Unix(1e9, 0), pull: compat.PullRequest{
		Num: 7, HeadCommit: "c1", BaseBranch: "main", Body: `quotes ,"LockclusterPlans":{} <b>`,
		BaseRepo: compat.Repo{FullName: "acme/infra", VCSHost: compat.VCSHost{Hostname: "github.com"}},
	}}
}

func (r *pullRequest) lock(dirs ...string) {
	for _, dir := range dirs {
		r.now = r.now.Add(time.Second)
		project := compat.Project{RepoFullName: "acme/infra", Path: dir}
		r.locks = append(r.locks, lockcluster.Lock{
			Key: lockcluster.Key{Repo: "acme/infra", Path: dir, Workspace: "default"}, Kind: lockcluster.KindPull,
			Owner: lockcluster.Owner{Repo: "acme/infra", Pull: 7}, AcquiredAt: r.now,
			Value: encode(compat.ProjectLock{Project: project, Pull: r.pull, Workspace: "default", Time: r.now}),
		})
	}
}

func (r *pullRequest) release(dir string) {
	r.locks = slices.DeleteFunc(r.locks, func(l lockcluster.Lock) bool { return l.Key.Path == dir })
}

func (r *pullRequest) value(projects statuses) []byte {
	s := compat.PullStatus{Pull: r.pull}
	for _, dir := range slices.Sorted(maps.Keys(projects)) {
		s.Projects = append(s.Projects, compat.ProjectStatus{RepoRelDir: dir, Workspace: "default", Status: projects[dir]})
	}
	return encode(s)
}

// read returns the statuses that Atlantis sees for the current commit.
func (r *pullRequest) read() statuses {
	var s compat.PullStatus
	_ = json.Unmarshal(Read(r.stored, r.locks), &s)
	projects := statuses{}
	for _, p := range s.Projects {
		if s.Pull.HeadCommit == r.pull.HeadCommit {
			projects[p.RepoRelDir] = p.Status
		}
	}
	return projects
}

// write is a write after a failed read.
func (r *pullRequest) write(results statuses) (err error) {
	r.stored, err = Write(r.stored, r.value(results), r.locks)
	return err
}

// update is Atlantis's read-modify-write.
func (r *pullRequest) update(results statuses) {
	r.t.Helper()
	projects := r.read()
	maps.Copy(projects, results)
	if err := r.write(projects); err != nil {
		r.t.Fatal(err)
	}
}

func (r *pullRequest) expect(want statuses) {
	r.t.Helper()
	if got := r.read(); !maps.Equal(got, want) {
		r.t.Fatalf("Atlantis reads %v, want %v; stored: %s", got, want, r.stored)
	}
}

func TestReleaseDiscardsThePlan(t *testing.T) {
	for _, before := range []compat.ProjectPlanStatus{planned, compat.PlannedNoChanges, applyErrored, compat.PolicyCheckErrored, compat.PolicyCheckPassed} {
		t.Run(fmt.Sprint(before), func(t *testing.T) {
			r := newPullRequest(t)
			r.lock("a", "b")
			r.update(statuses{"a": planned, "b": planned})
			r.update(statuses{"a": before})
			r.expect(statuses{"a": before, "b": planned})
			r.release("a")
			r.expect(statuses{"a": discarded, "b": planned})

			r.update(statuses{"a": planErrored}) // another pull request has the lock
			r.update(statuses{"a": applyErrored})
			r.expect(statuses{"a": discarded, "b": planned})
			r.lock("a") // approve_policies takes it
			r.update(statuses{"a": compat.PolicyCheckPassed})
			r.expect(statuses{"a": discarded, "b": planned})

			r.update(statuses{"a": planned})
			r.update(statuses{"a": applyErrored})
			r.expect(statuses{"a": applyErrored, "b": planned})
		})
	}
}

func TestNewGrantDoesNotReviveThePlan(t *testing.T) {
	r := newPullRequest(t)
	r.lock("a")
	r.update(statuses{"a": planned})
	r.release("a")
	r.lock("a")
	r.expect(statuses{"a": discarded})
}

func TestApplyThatOutlivesItsLockIsRecorded(t *testing.T) {
	r := newPullRequest(t)
	r.lock("a")
	r.update(statuses{"a": planned})
	r.release("a")
	r.update(statuses{"a": applied})
	r.expect(statuses{"a": applied})
}

func TestReleaseDuringThePlan(t *testing.T) {
	t.Run("first plan", func(t *testing.T) {
		r := newPullRequest(t)
		r.lock("a", "b")
		r.stored = Discard(nil, r.locks[0])
		r.release("a")
		r.expect(statuses{"a": discarded, "b": discarded})
		r.update(statuses{"a": planned, "b": planned})
		r.expect(statuses{"a": discarded, "b": planned})
	})
	t.Run("new commit", func(t *testing.T) {
		r := newPullRequest(t)
		r.lock("a")
		r.update(statuses{"a": planned})
		r.pull.HeadCommit = "c2"
		r.release("a")
		r.update(statuses{"a": planned})
		r.expect(statuses{"a": discarded})
	})
}

func TestDiscardImportedPlan(t *testing.T) {
	r := newPullRequest(t)
	r.lock("a", "b")
	r.stored = Discard(r.value(statuses{"a": planned, "b": applied}), r.locks...)
	r.locks = nil
	r.update(statuses{"a": applyErrored})
	r.expect(statuses{"a": discarded, "b": applied})
	if value := Discard(nil, lockcluster.Lock{Owner: lockcluster.Owner{Pull: 7}}); value != nil {
		t.Errorf("a lock that Atlantis did not take created the status %s", value)
	}
}

func TestProjectsThatPlanWithoutLocks(t *testing.T) {
	r := newPullRequest(t)
	r.update(statuses{"a": planned})
	r.expect(statuses{"a": planned})
	r.lock("a") // on apply
	r.update(statuses{"a": applyErrored})
	r.expect(statuses{"a": applyErrored})

	r.update(statuses{"a": planned})
	r.release("a")
	r.update(statuses{"a": planned}) // it may have begun before the release
	r.expect(statuses{"a": discarded})
	r.update(statuses{"a": planned}) // it may be a retry
	r.expect(statuses{"a": discarded})
	r.pull.HeadCommit = "c2"
	r.update(statuses{"a": planned})
	r.expect(statuses{"a": planned})
}

func TestReleaseDuringThePlansOfSeveralCommits(t *testing.T) {
	r := newPullRequest(t)
	for _, commit := range []string{"c1", "c2", "c3"} {
		r.pull.HeadCommit = commit
		r.lock("a")
		if bound := Bind(r.stored, r.locks...); bound != nil {
			r.stored = bound
		}
		r.release("a")
		r.update(statuses{"a": planned})
		r.expect(statuses{"a": discarded})
	}
}

// After any history, a repeated write has the same outcome as the first.
func TestWriteIsIdempotent(t *testing.T) {
	dirs := []string{"a", "b"}
	results := []compat.ProjectPlanStatus{planned, compat.PlannedNoChanges, planErrored, applyErrored, applied, compat.PolicyCheckPassed}
	for seed := range uint64(100) {
		random, r := rand.New(rand.NewPCG(seed, 0)), newPullRequest(t)
		store := func(value []byte) {
			if value != nil {
				r.stored = value
			}
		}
		for step := range 30 {
			dir := dirs[random.IntN(len(dirs))]
			switch random.IntN(10) {
			case 0, 1:
				r.release(dir)
				r.lock(dir)
			case 2:
				store(Bind(r.stored, r.locks...))
				r.release(dir)
			case 3:
				r.release(dir)
			case 4:
				store(Discard(r.stored, r.locks...))
			case 5:
				store(DiscardAll(r.stored))
			case 6:
				r.pull.HeadCommit += "x"
			default:
				written := statuses{}
				if random.IntN(4) > 0 { // else Atlantis's read has failed
					written = r.read()
				}
				written[dir] = results[random.IntN(len(results))]
				firstErr := r.write(written)
				first := r.read()
				if err := r.write(written); !errors.Is(err, firstErr) || !maps.Equal(r.read(), first) {
					t.Fatalf("seed %d, step %d: writing %v gave %v (error: %v), then %v (error: %v)", seed, step, written, first, firstErr, r.read(), err)
				}
			}
		}
	}
}

func TestWriteAfterFailedRead(t *testing.T) {
	for result, want := range map[compat.ProjectPlanStatus]compat.ProjectPlanStatus{planned: discarded, applied: applied, applyErrored: applyErrored} {
		r := newPullRequest(t)
		r.lock("a", "b")
		r.update(statuses{"a": planned, "b": planned})
		for range 2 { // a retry gets the same answer
			if err := r.write(statuses{"b": result}); !errors.Is(err, ErrIncomplete) {
				t.Fatalf("result %d: error %v", result, err)
			}
			r.expect(statuses{"a": planned, "b": want})
		}
	}
}

func TestWriteAfterFailedReadKeepsPolicyStatus(t *testing.T) {
	r := newPullRequest(t)
	stored := bytes.ReplaceAll(r.value(statuses{"a": planned, "b": compat.PolicyCheckErrored}),
		[]byte(`"PolicyStatus":null`), []byte(`"PolicyStatus":[{"PolicySetName":"cost","Future":1}]`))
	value, _ := Write(stored, r.value(statuses{"b": applyErrored}), nil)
	if n := bytes.Count(value, []byte(`{"PolicySetName":"cost","Future":1}`)); n != 2 {
		t.Errorf("%d of 2 policy statuses are left: %s", n, value)
	}
}

func TestOtherCommitOrBaseReplacesTheProjects(t *testing.T) {
	for _, change := range []func(*compat.PullRequest){
		func(p *compat.PullRequest) { p.HeadCommit = "c2" },
		func(p *compat.PullRequest) { p.BaseBranch = "release" },
	} {
		r := newPullRequest(t)
		r.lock("a")
		r.update(statuses{"a": planned})
		change(&r.pull)
		r.lock("b")
		if err := r.write(statuses{"b": planned}); err != nil {
			t.Fatal(err)
		}
		r.expect(statuses{"b": planned})
	}
}

func TestLostPlanResultIsListed(t *testing.T) {
	r := newPullRequest(t)
	r.lock("a")
	r.update(statuses{"a": planned})
	r.lock("b")
	r.update(statuses{"a": applied})
	r.update(statuses{"b": applyErrored})
	r.expect(statuses{"a": applied, "b": discarded})
}

func TestValidStatusIsReadByteForByte(t *testing.T) {
	r := newPullRequest(t)
	r.lock("a")
	written := bytes.Replace(r.value(statuses{"./a": planned}), []byte(`{"Projects"`), []byte(`{"Z": 1, "Projects"`), 1)
	stored, err := Write(nil, written, r.locks)
	if got := Read(stored, r.locks); err != nil || !bytes.Equal(got, written) {
		t.Errorf("read %s (error: %v), want %s", got, err, written)
	}
	if got := Read(stored, nil); !bytes.Contains(got, []byte(`"Z":1`)) || !bytes.Contains(got, []byte(`"Status":5`)) {
		t.Errorf("without the lock: %s", got)
	}
}

func TestOtherValuesPassUnchanged(t *testing.T) {
	r := newPullRequest(t)
	r.lock("a")
	r.update(statuses{"a": planned})
	for _, value := range []string{
		"", "text", "null", "{}", `{"Projects":[null],"Pull":{"Body":"","HeadCommit":"c1"}}`,
		`{"Projects":[],"Pull":{"Num":7,"HeadCommit":"c1","BaseBranch":"main"}}`, // before v0.45
		`{"Projects":[],"Pull":{"Body":"","HeadCommit":"c1"},"LockclusterPlans":null}`,
	} {
		stored, err := Write(r.stored, []byte(value), r.locks)
		if got := Read(stored, r.locks); err != nil || string(got) != value || Discard([]byte(value), r.locks...) != nil {
			t.Errorf("%q became %q, error: %v", value, got, err)
		}
	}
}

func TestDiscardAll(t *testing.T) {
	if DiscardAll(nil) != nil || DiscardAll([]byte("{")) != nil {
		t.Error("a missing or unparsable status has a result")
	}
	r := newPullRequest(t)
	r.lock("a", "done")
	r.update(statuses{"a": planned, "lockless": planned, "done": planned})
	r.update(statuses{"done": applied})
	r.stored = DiscardAll(r.stored)
	for _, written := range []compat.ProjectPlanStatus{discarded, applyErrored, compat.PolicyCheckPassed} {
		r.update(statuses{"a": written, "lockless": written})
		r.expect(statuses{"a": discarded, "lockless": discarded, "done": applied})
	}
	r.update(statuses{"a": planned, "lockless": planned})
	r.expect(statuses{"a": planned, "lockless": planned, "done": applied})

	r.stored = DiscardAll(r.stored)
	r.release("a") // while its next plan runs
	r.update(statuses{"a": planned})
	r.expect(statuses{"a": discarded, "lockless": discarded, "done": applied})
}

func TestBind(t *testing.T) {
	r := newPullRequest(t)
	r.lock("a", "running")
	r.stored = r.value(statuses{"a": planned}) // as imported
	r.stored = Bind(r.stored, r.locks...)
	if again := Bind(r.stored, r.locks...); again != nil {
		t.Errorf("bound plans are written again: %s", again)
	}
	r.expect(statuses{"a": planned, "running": discarded})
	r.release("a")
	r.release("running")
	r.update(statuses{"running": planned})
	r.expect(statuses{"a": discarded, "running": discarded})
}
