package rules_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

const (
	step  = 500 * time.Millisecond
	grace = 10 * time.Second
)

// world is three replicas, a cluster and a forge in virtual time. Its seed decides everything.
type world struct {
	cluster
	rng         *rand.Rand
	now         time.Time
	outage      time.Time // the quorum returns then
	forgeOutage time.Time // until then it refuses the agents
	forgeDelay  time.Duration
	forgeCalls  int
	replicas    []*process
	pulls       []*pull

	autoplan, policies, procfs bool
	untested                   bool
	usual                      script  // also that of the agent's own commands
	stalls                     float64 // probability that the executor waits a step before its next action
	freeze                     string

	violations []string
	log        *strings.Builder // nil: nothing is traced
}

// pull is a pull request.
type pull struct {
	records
	facts
	w        *world
	id       ledger.PullID
	dirs     []string
	head     int
	closed   bool
	requests []*request
}

// request is an acknowledged webhook.
type request struct {
	ledger.Command
	script     script
	deliveries int
	meaning    forge.Command // of an unparsed comment, to an untested Atlantis
}

func newWorld(seed uint64) *world {
	w := &world{
		cluster: cluster{locks: map[string]grant{}}, rng: rand.New(rand.NewPCG(seed, 0)), now: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC),
		autoplan: true, procfs: true, usual: script{work: 2 * time.Second},
	}
	for _, name := range []string{"a", "b", "c"} {
		w.replicas = append(w.replicas, w.boot(name, newDisk()))
	}
	return w
}

func (w *world) boot(name string, d disk) *process {
	w.trace("start", name)
	return &process{Replica: ledger.Replica{Name: name, Boot: strconv.FormatUint(w.commit(), 10)}, disk: d, w: w, heard: w.now}
}

func (w *world) stop() {
	for _, r := range w.replicas {
		r.kill()
	}
}

func (w *world) quorum() bool { return !w.now.Before(w.outage) }

func (w *world) run(d time.Duration) {
	for ; d > 0; d -= step {
		w.now = w.now.Add(step)
		for _, p := range w.pulls {
			w.assign(p)
		}
		for _, r := range w.replicas {
			if !r.dead {
				r.advance()
			}
		}
	}
}

// assign gives a pull request without a running owner to its successor, or else to the first replica that can take it.
func (w *world) assign(p *pull) {
	if !w.quorum() || p.fence == 0 && len(p.inbox) == 0 || slices.Contains(w.replicas, p.owner) && p.owner.registered() {
		return
	}
	able := slices.DeleteFunc(slices.Clone(w.replicas), func(r *process) bool { return r.dead || r.paused() || r.drained || r.ownership(p) != nil })
	if len(able) > 0 {
		able[max(0, slices.IndexFunc(able, func(r *process) bool { return r.Name == p.successor }))].claim(p)
	}
}

func (w *world) trace(words ...string) {
	if w.log != nil {
		fmt.Fprintln(w.log, w.now.Format("04:05.0"), w.index, strings.Join(words, " "))
	}
}

func (w *world) traceEffect(o *ownership, effect rules.Effect) {
	if w.log != nil {
		text := fmt.Sprintf("%T", effect)
		if e, ok := effect.(rules.Send); ok {
			text = fmt.Sprint(text, " ", e.Command.Comment(""), " of ", e.Command.Received, " ", e.Command.Why)
		}
		w.trace(o.pull.id.String(), "   ", o.at.Name, text)
	}
}

// open opens a pull request that changes these directories.
func (w *world) open(dirs ...string) *pull {
	p := &pull{w: w, id: ledger.PullID{Host: "forge", Repo: "acme/infra", Number: len(w.pulls) + 1}, dirs: dirs}
	p.projects, p.latest, p.wanted = map[string]project{}, map[string]*planFile{}, map[string]ledger.Command{}
	w.pulls = append(w.pulls, p)
	p.push(w.usual)
	return p
}

func (p *pull) enqueue(e ledger.Entry) uint64 {
	e.Pull, e.Received, e.Revision = p.id, p.w.now, p.w.commit()
	p.inbox = append(p.inbox, e)
	return e.Revision
}

func (p *pull) send(cmd ledger.Command, s script) {
	cmd.User, cmd.Received = "developer", p.enqueue(ledger.Entry{Command: cmd.Label()})
	p.requests = append(p.requests, &request{Command: cmd, script: s})
	if p.w.log != nil {
		p.w.trace(p.id.String(), "webhook", cmd.Label(), fmt.Sprint(cmd.Dir, cmd.Extra, s))
	}
}

func (p *pull) request(revision uint64) *request {
	return p.requests[slices.IndexFunc(p.requests, func(r *request) bool { return r.Received == revision })]
}

// push also reopens.
func (p *pull) push(s script) {
	p.head, p.closed, p.checks = p.head+1, false, map[string]check{}
	p.send(ledger.Command{Command: forge.Command{Name: forge.Plan}, Pushed: true}, s)
}

func (p *pull) close() {
	p.closed = true
	p.send(ledger.Command{Command: forge.Command{Name: ledger.NameClose}}, script{})
}

func (p *pull) comment(words string, s script) {
	cmd, _ := forge.Accounts{}.ParseCommand(forge.GitHub, "", "atlantis "+words)
	p.send(ledger.Command{Command: cmd}, s)
}

func (p *pull) order(order ledger.Order, argument string) {
	p.w.trace(p.id.String(), "order", string(order), argument)
	p.enqueue(ledger.Entry{Order: order, Argument: argument})
}
