package agent_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// chaosGrace is the grace period of the agents. They renew their records five times in it.
const chaosGrace = 3 * time.Second

// strike is a fault at a moment in the life of one pull request.
type strike struct {
	target string // Atlantis or the agent of the pull request's owner, or the leader
	freeze bool   // otherwise it is killed
	moment string
}

const (
	whileIdle      = "while idle"
	whilePlanning  = "while planning"
	beforeApply    = "before an apply"
	duringApply    = "during an apply"
	duringTakeover = "during a takeover"
)

func (s strike) String() string {
	return fmt.Sprintf("%s %s %s", s.target, map[bool]string{false: "killed", true: "frozen"}[s.freeze], s.moment)
}

// strikes returns all 30 in random order. Each run of three has every target.
func strikes(random *rand.Rand) (all []strike) {
	moments := []string{whileIdle, whilePlanning, beforeApply, duringApply, duringTakeover}
	orders := [][]int{random.Perm(10), random.Perm(10), random.Perm(10)}
	for i := range 10 {
		for k, target := range []string{"agent", "Atlantis", "leader"} {
			all = append(all, strike{target, orders[k][i]%2 == 1, moments[orders[k][i]/2]})
		}
	}
	return all
}

func sizedWorkload(t *testing.T, c *securedCluster) (w *workload, commands int) {
	t.Helper()
	return newWorkload(t, c, sizeFrom(t, "LOCKCLUSTER_AGENT_PULLS", 4)), sizeFrom(t, "LOCKCLUSTER_AGENT_COMMANDS", 20)
}

// Users give commands while Atlantis, an agent or the leader is killed or frozen. LOCKCLUSTER_AGENT_PULLS,
// LOCKCLUSTER_AGENT_COMMANDS (a minimum) and LOCKCLUSTER_AGENT_FAULTS set the size; 30 faults are all combinations.
func TestChaosKillsAndFreezes(t *testing.T) {
	testutil.Long(t)
	w, commands := sizedWorkload(t, startSecuredCluster(t))
	all, faults := strikes(w.rand), sizeFrom(t, "LOCKCLUSTER_AGENT_FAULTS", 3)
	for i := range faults {
		s, users := all[i%len(all)], w.open()
		if len(users) < 2 {
			t.Fatal("too few pull requests for that many faults: each one around an apply merges one")
		}
		t.Logf("#%d: %s", users[0].pull.Number, s)
		users[0].plan()
		w.during(users[1:], commands*(i+1)/faults, func() { users[0].suffer(s) })
		if s.moment == beforeApply || s.moment == duringApply {
			users[0].merge()
		}
	}
	w.finish().check(t)
}

// suffer brings a planned pull request to the moment of a strike, injects the fault, and repairs it after the failover.
func (u *developer) suffer(s strike) {
	u.t.Helper()
	switch s.moment {
	case whilePlanning:
		u.reach("plan")
	case duringApply:
		u.reach("apply")
	case duringTakeover: // the successor is planning again
		u.reach("plan")
		first := u.owner()
		first.Kill()
		u.release()
		u.hold("plan")
		u.must(u.poll("the successor's plan", u.holding))
		u.boot(first.Name)
	}
	victim, comments := u.owner(), len(u.pull.Comments())
	repair := u.inject(s, victim)
	struck := time.Now()
	if s.moment == beforeApply {
		_, err := u.deliver(u.comment("apply"))
		u.must(err)
	}
	_, err := u.awaitState("the failover", func(p agent.Pull) bool {
		// With a copy, the successor can apply, merge and forget it without a moment of rest.
		return s.target == "leader" || u.pull.Merged() || p.Owner != "" && p.Owner != victim.Name && (atRest(p) || u.plannedAfter(comments))
	})
	u.must(err)
	if s.target == "agent" && u.plannedAfter(comments) { // its last renewal was at most one interval before the fault
		u.t.Logf("new plan at most %.1f s after the grace period; %s", (time.Since(struck) - chaosGrace*4/5).Seconds(), loadAverage())
	}
	u.release()
	repair()
}

// reach gives a command and holds its step.
func (u *developer) reach(step string) {
	u.t.Helper()
	u.repeat("held in its "+step, func() bool {
		u.hold(step)
		replied, err := u.deliver(u.comment(step))
		u.must(err)
		u.must(u.poll("the "+step, func() bool { return u.holding() || replied() }))
		if !u.holding() && step == "apply" {
			u.plan()
		}
		return u.holding()
	})
}

func (u *developer) owner() *replica {
	u.t.Helper()
	state, err := u.awaitState("an owner", func(p agent.Pull) bool { return p.Owner != "" })
	u.must(err)
	return u.replica(state.Owner)
}

func (w *workload) inject(s strike, victim *replica) (repair func()) {
	w.t.Helper()
	if s.target == "leader" {
		leader := w.nodes.Leader(w.t)
		if s.freeze {
			leader.Signal(syscall.SIGSTOP)
			return func() { leader.Signal(syscall.SIGCONT); w.nodes.WaitServing(w.t) }
		}
		leader.Kill()
		return func() { leader.Start(w.t); w.nodes.WaitServing(w.t) }
	}
	signal := victim.Signal
	if s.target == "Atlantis" {
		signal = func(sig syscall.Signal) { victim.signalAtlantis(w.t, sig) }
	}
	if s.freeze {
		w.note("frozen", victim.Name)
		signal(syscall.SIGSTOP)
		return func() { signal(syscall.SIGCONT); w.awaitReplicas() }
	}
	signal(syscall.SIGKILL)
	return func() {
		testutil.WaitFor(w.t, patience, victim.Exited)
		w.boot(victim.Name)
	}
}

func (w *workload) awaitReplicas() {
	w.t.Helper()
	w.must(w.poll("both replicas", func() bool {
		replicas, _ := w.admin.Replicas(w.t.Context())
		return len(replicas) == 2
	}))
}

// Users give commands during a rolling restart of replicas and nodes, and a switch to a legacy Redis and back.
func TestChaosRollingRestartAndSwitch(t *testing.T) {
	testutil.Long(t)
	c := startSecuredCluster(t, "--legacy-redis=redis://"+redistest.Start(t).Addr+"/0")
	awaitSwitch(t, c.Nodes, "enhanced")
	w, commands := sizedWorkload(t, c)
	var steps []func()
	for _, name := range []string{"a", "b"} {
		steps = append(steps, func() { w.replica(name).stop(t); w.boot(name) })
	}
	for _, node := range c.All {
		steps = append(steps, func() { node.Stop(t); node.Start(t); c.WaitServing(t) })
	}
	for _, system := range []string{"legacy", "enhanced"} {
		steps = append(steps, func() { awaitSwitch(t, c.Nodes, system) })
	}
	for i, step := range steps {
		w.during(w.open(), max(commands*(i+1)/len(steps), int(w.commands.Load())+busyUsers), step)
	}
	h := w.finish()
	h.check(t)
	outcomes := h.outcomes()
	for i, p := range h.pulls {
		for _, e := range p.sent {
			if !slices.Contains([]string{"delivered", "refused"}, outcomes[e.ID]) && !h.tookEffect(p, e) {
				t.Errorf("#%d: %q has the outcome %q", i+1, e.command, outcomes[e.ID])
			}
		}
		for _, comment := range p.comments {
			if strings.Contains(comment.Body, "shutting down") {
				t.Errorf("#%d: %s", i+1, comment.Body)
			}
		}
	}
}
