package rules_test

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// planFile is what one run of "terraform plan" has made.
type planFile struct {
	dir       string
	by        *command
	storedAt  uint64
	unchecked bool // a policy check is due, and has not passed
	applied   bool
}

func (f *planFile) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s@%d %s", f.dir, f.by.commit, strings.Join(f.by.Extra, " ")))
}

// facts are what the model of Atlantis has done for a pull request. The promises are judged by them.
type facts struct {
	journal     []string
	latest      map[string]*planFile      // the last stored plan of each directory
	wanted      map[string]ledger.Command // the newest request that has stored a result for it
	applier     *command                  // has started Terraform, and stored no result
	unknownAt   uint64                    // of the takeover that interrupted it, until a person has acted
	noticeAt    uint64
	waitNotices []string
	checks      map[string]check // of the head commit
	racers      []*command       // plans that ran side by side: Atlantis mixes their files and policy results
}

func (w *world) violate(format string, args ...any) {
	w.violations = append(w.violations, fmt.Sprintf(format, args...))
	w.trace("VIOLATION", w.violations[len(w.violations)-1])
}

func (w *world) note(p *pull, line string) {
	p.journal = append(p.journal, line)
	w.trace(p.id.String(), line)
}

func (w *world) notice(p *pull, text string) {
	p.noticeAt = w.commit()
	w.note(p, text)
}

func (w *world) claimed(p *pull) {
	if p.applier != nil && !slices.ContainsFunc(p.inbox, func(e ledger.Entry) bool { return e.Order == ledger.OrderResume }) {
		p.unknownAt = w.index
	}
	p.applier = nil
}

func (p *pull) resume() {
	p.unknownAt = 0
	p.order(ledger.OrderResume, "")
}

func (w *world) delivered(c *command, from *ledger.Entry) {
	p := c.pull
	if from != nil {
		p.request(from.Revision).deliveries++
	}
	switch {
	case from != nil && c.ChangesState() && p.request(from.Revision).deliveries > 1:
		w.violate("%s: an apply was delivered twice", p.id)
	case from == nil && c.Name == forge.Plan && p.unknownAt != 0:
		w.violate("%s: planned without a person after an interrupted apply", p.id)
	case c.Name == ledger.NameClose && p.applier != nil:
		w.violate("%s: closed during an apply", p.id)
	case c.Name == ledger.NameClose:
		p.unknownAt = 0
	}
	for _, other := range c.at.commandsOf(p) {
		if c.Name == forge.Plan && other.Name == forge.Plan {
			p.racers = append(p.racers, c, other)
		}
	}
}

func (w *world) cleanedUp(p *pull) {
	var closedAt uint64
	for _, r := range p.requests {
		if r.Name == ledger.NameClose {
			closedAt = r.Received
		}
	}
	if slices.ContainsFunc(p.dirs, func(dir string) bool { return p.wanted[dir].Received > closedAt }) {
		w.violate("%s: cleaned up after it was reopened and planned", p.id)
	}
	clear(p.latest)
}

func (w *world) planned(c *command, dir string) *planFile {
	plan := &planFile{dir: dir, by: c}
	c.at.files(c.pull).plans[dir] = plan
	w.note(c.pull, "plan "+plan.String())
	if a := c.pull.applier; a != nil && a.at == c.at {
		w.violate("%s: planned during an apply", c.pull.id)
	}
	return plan
}

func (w *world) stored(c *command, written results) {
	p := c.pull
	w.trace(p.id.String(), "stored", c.Name)
	if p.applier == c {
		p.applier = nil
	}
	if c.Label() == forge.Plan && c.Received > p.unknownAt {
		p.unknownAt = 0
	}
	for dir, status := range written {
		if plan := c.at.files(p).plans[dir]; status == compat.Planned && plan != nil {
			plan.storedAt, p.latest[dir] = w.index, plan
		}
		if status == compat.Planned && c.Received > p.wanted[dir].Received {
			p.wanted[dir] = c.Command
		}
	}
}

// flaw returns why a replica's plan must not be applied, or "".
func (p *pull) flaw(r *process, dir string) string {
	switch plan, wanted := r.files(p).plans[dir], p.wanted[dir]; {
	case plan == nil && len(p.racers) > 0:
	case plan == nil:
		return "has no plan file"
	case plan != p.latest[dir]:
		return "is not the last stored plan"
	case plan.applied:
		return "is applied already"
	case slices.Contains(p.racers, plan.by):
	case plan.unchecked:
		return "has not passed its policy check"
	case plan.by.Received < wanted.Received && !slices.Equal(plan.by.Extra, wanted.Extra):
		return "has the arguments of a superseded command"
	}
	return ""
}

func (w *world) applying(c *command, dir string) *planFile {
	p, plan := c.pull, c.at.files(c.pull).plans[dir]
	if plan == nil {
		plan = &planFile{dir: dir, by: c}
		p.latest[dir] = plan
	}
	p.applier = c
	w.note(p, "apply "+plan.String())
	switch flaw := p.flaw(c.at, dir); {
	case flaw != "":
		w.violate("%s: applied %s, which %s", p.id, dir, flaw)
	case plan.storedAt > c.Received:
		w.violate("%s: applied a plan that was made after the request", p.id)
	case p.unknownAt != 0:
		w.violate("%s: applied after an interrupted apply", p.id)
	}
	return plan
}

func (w *world) merged(c *command) {
	p := c.pull
	if p.head != c.commit || p.closed {
		return
	}
	w.note(p, "merge")
	for _, dir := range p.dirs {
		if plan := p.latest[dir]; plan != nil && plan.by.commit == p.head && !plan.applied && len(p.racers) == 0 {
			w.violate("%s: merged with %s unapplied", p.id, dir)
		}
	}
	p.close()
}

// unrest returns what is still to be done for a pull request, or "".
func (w *world) unrest(p *pull) string {
	s := &p.state
	switch {
	case len(p.inbox) > 0:
		return "has webhooks"
	case slices.ContainsFunc(w.replicas, func(r *process) bool { return !r.dead && r.ownership(p) != nil && r.ownership(p).fenced() }):
		return "has a former owner"
	case p.fence == 0:
		return ""
	case !slices.Contains(w.replicas, p.owner) || p.owner.dead || s.Ownership != p.fence:
		return "has no owner"
	case p.owner.ownership(p).Phase != rules.Idle || len(s.InFlight())+len(s.Notices)+len(s.Suspect)+len(p.owner.ownership(p).effects) > 0:
		return "is busy"
	case len(s.Todo) > 0 && !s.ApplyUnknown:
		return "has commands to repeat"
	case slices.ContainsFunc(s.Queue.Waits, func(wait ledger.Wait) bool {
		return !slices.Contains(w.tickets, ticket{wait.Ticket, p, wait.Keys[0].Path})
	}):
		return "waits without a ticket"
	case w.status(p).Stored != nil && !slices.ContainsFunc(w.replicas, func(r *process) bool {
		return r != p.owner && !r.dead && r.archives[s.Seal.Digest] != nil
	}):
		return "has no copy"
	}
	return ""
}

// judgeRest checks a pull request after all faults have ended.
func (w *world) judgeRest(p *pull) {
	if unrest := w.unrest(p); unrest != "" {
		w.violate("%s does not come to rest: it %s", p.id, unrest)
		return
	}
	w.judgeChecks(p)
	status := w.status(p)
	if p.closed && len(status.Locks)+len(status.Projects) > 0 {
		w.violate("%s is closed, but has locks or a status", p.id)
	}
	for _, shown := range status.Projects {
		if ledger.HasPlan(shown) && shown.Status != compat.PolicyCheckErrored && !p.state.ApplyUnknown && p.flaw(p.owner, shown.RepoRelDir) != "" {
			w.violate("%s: %s can be applied, but %s", p.id, shown.RepoRelDir, p.flaw(p.owner, shown.RepoRelDir))
		}
	}
	for i, r := range p.requests {
		superseded := r.Pushed && slices.ContainsFunc(p.requests[i+1:], func(later *request) bool { return later.Pushed || later.Name == ledger.NameClose })
		if r.deliveries == 0 && !superseded && p.noticeAt < r.Received {
			w.violate("%s: the %s at %d was neither delivered nor reported", p.id, r.Label(), r.Received)
		}
	}
}
