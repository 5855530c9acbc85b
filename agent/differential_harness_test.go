package agent_test

import (
	"fmt"
	"net"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// setup is the configuration of Atlantis, alone and under the agents.
type setup struct {
	opts atlantistest.Options
	// In both, $DISK is a directory that each replica has for itself, at the same path.
	flags, env []string
}

// scenario is what users do in a repository of its own.
type scenario struct {
	name   string          // also of the repository
	files  fakeforge.Files // of the base branch; $STATE is a directory that all replicas share
	server string          // members of the repository's server-side configuration, in YAML's flow style
	steps  []step
	// parallel ignores the order of the projects within a command.
	parallel bool
}

// differ runs each scenario as a subtest, on Atlantis alone with BoltDB and on two busy agents, and compares the effects of each step.
func differ(t *testing.T, s setup, scenarios ...scenario) {
	t.Helper()
	s.flags = append([]string{
		"--atlantis-url=https://atlantis.invalid", "--repo-config=" + writeTemp(t, "repos.yaml", serverConfigOf(scenarios)),
	}, s.flags...)
	agents, stock := s.startAgents(t), s.startAlone(t)
	for _, sc := range scenarios {
		t.Run(sc.name, func(t *testing.T) {
			alone, moved := newStage(t, stock.Rig, sc), newStage(t, agents.Rig, sc)
			for i, st := range sc.steps {
				title := fmt.Sprintf("step %d (%s)", i+1, st.name)
				alone.perform(st)
				agents.performElsewhere(moved, st)
				stock.awaitEnd(alone, st)
				compareEffects(t, title, st, alone.takeEffects(), moved.takeEffects())
			}
		})
	}
}

func serverConfigOf(scenarios []scenario) string {
	config := `policies:
  owners: {users: [` + fakeforge.Author + `]}
  policy_sets: [{name: rules, path: ., source: local}]
repos:
- {id: /.*/, allow_custom_workflows: true, allowed_overrides: [workflow, repo_locks], policy_check: false}
`
	for _, sc := range scenarios {
		config += fmt.Sprintf("- {id: '/\\/%s$/', %s}\n", sc.name, sc.server)
	}
	return config
}

// onDisk replaces $DISK with the mount point of [fleet.onEqualPaths].
func onDisk(rig *atlantistest.Rig, texts ...string) (replaced []string) {
	for _, text := range texts {
		replaced = append(replaced, strings.ReplaceAll(text, "$DISK", rig.DataDir("volume")))
	}
	return replaced
}

// dataDirOnDisk leaves room on the disk for files outside the data directory.
func dataDirOnDisk(rig *atlantistest.Rig) string { return onDisk(rig, "$DISK/atlantis")[0] }

// loneAtlantis is the reference.
type loneAtlantis struct{ *atlantistest.Rig }

func (s setup) startAlone(t *testing.T) loneAtlantis {
	t.Helper()
	rig, addr := atlantistest.New(t, s.opts), testutil.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	argv := slices.Concat([]string{atlantistest.Binary(t), "server", "--port=" + port}, rig.Flags(dataDirOnDisk(rig)), onDisk(rig, s.flags...))
	rig.SendTo(rig.Start("alone", addr, argv, append(rig.Env(), onDisk(rig, s.env...)...)).URL)
	return loneAtlantis{rig}
}

// awaitEnd waits for a first effect, because Atlantis counts a command only after it has answered the webhook.
func (a loneAtlantis) awaitEnd(s *stage, st step) {
	s.t.Helper()
	testutil.WaitFor(s.t, patience, func() error {
		if len(st.want) > 0 && len(s.effects()) == 0 {
			return fmt.Errorf("%s has no effect on Atlantis alone", st.name)
		}
		return nil
	})
	a.WaitIdle()
	s.awaitMergeEvent()
}

// movingPair is two replicas that take turns.
type movingPair struct {
	*fleet
	admin agent.Admin
	store *ledger.Store
	last  map[*fakeforge.Pull]string // the replica of the previous step
}

var otherReplica = map[string]string{"a": "b", "b": "a"}

func (s setup) startAgents(t *testing.T) *movingPair {
	t.Helper()
	f := newFleet(t, s.opts)
	mount := f.onEqualPaths(onDisk(f.Rig, s.env...)...).wrap
	f.wrap = func(name string) ([]string, string) {
		prefix, _ := mount(name)
		return prefix, dataDirOnDisk(f.Rig)
	}
	f.agentFlags, f.atlantisFlags = append(f.agentFlags, benchGrace), onDisk(f.Rig, s.flags...)
	c, err := client.New(client.Config{Endpoints: f.nodes.GRPC(), ExactValues: true})
	noError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return &movingPair{
		fleet: f.pair(), admin: agent.NewAdmin(c, ""), last: map[*fakeforge.Pull]string{},
		store: &ledger.Store{Client: c, Namespace: lockcluster.DefaultNamespace},
	}
}

// performElsewhere performs a step on the replica that did not have the pull request's previous one, and waits for its end.
// All requests enter at replica a, so every second one is forwarded.
func (m *movingPair) performElsewhere(s *stage, st step) {
	s.t.Helper()
	previous := m.last[s.pulls[st.pull]]
	if previous != "" {
		defer m.leave(s, s.pulls[st.pull], previous)()
	}
	s.perform(st)
	m.awaitRest(s, s.pull)
	s.awaitMergeEvent()
	switch owner := m.awaitRest(s, s.pull).Owner; owner {
	case "":
		m.last[s.pull] = otherReplica[previous]
	case previous:
		s.t.Fatalf("%s ran on %s, like the step before it", st.name, owner)
	default:
		m.last[s.pull] = owner
	}
}

// leave moves a pull request away from a replica. The agents soon forget one without locks and results:
// then the replica is drained instead, until undo is called.
func (m *movingPair) leave(s *stage, pull *fakeforge.Pull, from string) (undo func()) {
	s.t.Helper()
	found := m.awaitRest(s, pull)
	if found.Owner == from {
		noError(s.t, m.store.Order(s.t.Context(), ledgerID(found), ledger.OrderMove, otherReplica[from]))
		testutil.WaitFor(s.t, patience, func() bool {
			found = m.awaitRest(s, pull)
			return found.Owner != from
		})
	}
	if found.Owner != "" {
		return func() {}
	}
	noError(s.t, m.store.SetDrained(s.t.Context(), from, true))
	return func() { noError(s.t, m.store.SetDrained(s.t.Context(), from, false)) }
}

func ledgerID(p agent.Pull) ledger.PullID {
	return ledger.PullID{Host: p.Host, Repo: p.Repo, Number: p.Pull}
}

// awaitRest waits until the agents have nothing left to run or to post in a repository. It returns the zero value
// if they have forgotten the pull request.
func (m *movingPair) awaitRest(s *stage, pull *fakeforge.Pull) (found agent.Pull) {
	s.t.Helper()
	testutil.WaitFor(s.t, patience, func() error {
		found = agent.Pull{}
		pulls, err := m.admin.Pulls(s.t.Context())
		for _, p := range pulls {
			if path.Base(p.Repo) != path.Base(s.repo.Name) {
				continue
			}
			state, err := m.store.State(s.t.Context(), ledgerID(p))
			if err != nil || !atRest(p) || len(state.Notices)+len(state.Suspect) > 0 {
				return fmt.Errorf("not at rest: %+v, notices %v, checks %v (error: %w)", p, state.Notices, state.Suspect, err)
			}
			if p.Pull == pull.Number {
				found = p
			}
		}
		return err
	})
	return found
}

// stage is the repository of a scenario on one of the two installations.
type stage struct {
	scenario
	t     *testing.T
	rig   *atlantistest.Rig
	repo  *fakeforge.Repo
	pulls map[int]*fakeforge.Pull // by [step.pull]
	pull  *fakeforge.Pull         // of the current step

	responses  []string       // to requests other than webhooks
	taken      map[string]int // the number of entries of each of [stage.logs] that were compared
	unmerged   bool           // the pull request, when the current step's webhook was sent
	deliveries int            // up to that webhook
}

func newStage(t *testing.T, rig *atlantistest.Rig, sc scenario) *stage {
	t.Helper()
	files := fakeforge.Files{}
	for name, content := range sc.files {
		files[name] = strings.ReplaceAll(content, "$STATE", filepath.Join(rig.DataDir("state"), sc.name))
	}
	repo, err := rig.Forge.CreateRepo("acme/"+sc.name, files)
	noError(t, err)
	s := &stage{scenario: sc, t: t, rig: rig, repo: repo, pulls: map[int]*fakeforge.Pull{}, taken: map[string]int{}}
	s.takeEffects() // of earlier scenarios
	return s
}

func (s *stage) perform(st step) {
	s.t.Helper()
	s.pull, s.unmerged = s.pulls[st.pull], false
	st.do(s)
	s.pulls[st.pull] = s.pull
}

func (s *stage) send(event fakeforge.Event) {
	s.t.Helper()
	s.unmerged, s.deliveries = !s.pull.Merged(), len(s.rig.Forge.Deliveries())+1
	noError(s.t, s.rig.Forge.Send(s.t.Context(), s.rig.Forge.Webhook(), event).Err)
}

// awaitMergeEvent waits for the webhook that the forge sends if Atlantis has merged.
func (s *stage) awaitMergeEvent() {
	s.t.Helper()
	if s.unmerged && s.pull.Merged() {
		testutil.WaitFor(s.t, patience, func() bool { return len(s.rig.Forge.Deliveries()) > s.deliveries })
	}
}

// url returns the address of one of Atlantis's routes.
func (s *stage) url(route string) string {
	return strings.TrimSuffix(s.rig.Forge.Webhook(), "/events") + route
}
