package rules_test

import (
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// cluster models the nodes: a log index, and locks with queues.
type cluster struct {
	index   uint64
	locks   map[string]grant // by directory
	tickets []ticket         // oldest first
}

type grant struct {
	holder *pull
	token  uint64
}

type ticket struct {
	number uint64
	pull   *pull
	dir    string
}

// records are what the cluster stores for a pull request.
type records struct {
	owner     *process // nil: released
	successor string
	fence     uint64 // 0: no owner record
	state     ledger.State
	inbox     []ledger.Entry

	revision uint64 // of the status; 0: there is none
	commit   int
	projects map[string]project
}

type project struct {
	status compat.ProjectPlanStatus
	token  uint64 // of the grant that its plan was made under
}

func keyOf(dir string) lockcluster.Key {
	return lockcluster.Key{Repo: "acme/infra", Path: dir, Workspace: "default"}
}

func (c *cluster) commit() uint64 {
	c.index++
	return c.index
}

func (c *cluster) acquire(p *pull, dir string) bool {
	if c.locks[dir].holder == nil {
		c.locks[dir] = grant{p, c.commit()}
	}
	return c.locks[dir].holder == p
}

func (c *cluster) release(p *pull, dirs ...string) {
	for _, dir := range dirs {
		if c.locks[dir].holder != p {
			continue
		}
		delete(c.locks, dir)
		if i := slices.IndexFunc(c.tickets, func(t ticket) bool { return t.dir == dir }); i >= 0 {
			c.acquire(c.tickets[i].pull, dir)
			c.tickets = slices.Delete(c.tickets, i, i+1)
		}
	}
}

func (c *cluster) join(p *pull, dir string) lockcluster.Result {
	if c.acquire(p, dir) {
		return lockcluster.Result{Status: lockcluster.StatusGranted}
	}
	i := slices.IndexFunc(c.tickets, func(t ticket) bool { return t.pull == p && t.dir == dir })
	if i < 0 {
		i, c.tickets = len(c.tickets), append(c.tickets, ticket{c.commit(), p, dir})
	}
	return lockcluster.Result{Status: lockcluster.StatusWaiting, Ticket: c.tickets[i].number}
}

func (c *cluster) cleanUp(p *pull) {
	c.tickets = slices.DeleteFunc(c.tickets, func(t ticket) bool { return t.pull == p })
	c.release(p, p.dirs...)
	p.revision = 0
	clear(p.projects)
}

func (c *cluster) discard(p *pull) {
	for dir, old := range p.projects {
		p.projects[dir], p.revision = project{status: old.status}, c.commit()
	}
}

// status shows a plan as discarded when its grant has ended.
func (c *cluster) status(p *pull) rules.Status {
	s := rules.Status{Status: ledger.Status{Revision: p.revision, Index: c.index}}
	if p.revision != 0 {
		s.Stored = []byte{}
	}
	for _, dir := range p.dirs {
		held := c.locks[dir]
		if held.holder == p {
			s.Locks = append(s.Locks, lockcluster.Lock{Key: keyOf(dir), Token: lockcluster.Token{Counter: held.token}})
		}
		if stored, ok := p.projects[dir]; ok {
			shown := compat.ProjectStatus{RepoRelDir: dir, Workspace: "default", Status: stored.status}
			if ledger.HasPlan(shown) && held != (grant{p, stored.token}) {
				shown.Status = compat.PlanDiscarded
			}
			s.Projects = append(s.Projects, shown)
		}
	}
	return s
}

// results are those of one command, by directory.
type results map[string]compat.ProjectPlanStatus

// write merges results into the status, as Atlantis does.
func (c *cluster) write(p *pull, commit int, written results) rules.Stored {
	stored := rules.Stored{Index: c.index}
	if p.commit != commit {
		clear(p.projects)
	}
	p.commit, p.revision = commit, c.commit()
	for dir, status := range written {
		token := p.projects[dir].token
		if status == compat.Planned {
			token = c.locks[dir].token
		}
		p.projects[dir] = project{status, token}
	}
	stored.Projects = c.status(p).Projects
	for i, shown := range stored.Projects {
		if status, ok := written[shown.RepoRelDir]; ok {
			stored.Projects[i].Status = status
		}
	}
	return stored
}

func cloneState(s ledger.State) ledger.State {
	s.Plans, s.Running, s.Todo, s.Notices = slices.Clone(s.Plans), slices.Clone(s.Running), slices.Clone(s.Todo), slices.Clone(s.Notices)
	q := &s.Queue
	q.Waits, q.Commands, q.Granted = slices.Clone(q.Waits), slices.Clone(q.Commands), slices.Clone(q.Granted)
	return s
}
