package rules_test

import (
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// redisPatience is how long Atlantis waits for a paused agent.
const redisPatience = 8 * time.Second

// script says how Atlantis executes one command.
type script struct {
	launch   time.Duration // until it is counted
	forge    time.Duration // of a forge call, which has no child process
	preHook  time.Duration
	work     time.Duration // for each project, and for the policy check
	postHook time.Duration
	ending   ending
}

type ending int

const (
	succeeds   ending = iota
	forgeError        // before the first status read
	declined          // after it, for example by the team allowlist
	notAllowed        // before the response to the webhook
	stepFails         // Terraform
	policyFails
)

// command models one goroutine of Atlantis, with what the Redis front does for it.
type command struct {
	ledger.Command
	script
	w      *world
	at     *process
	pull   *pull
	fence  uint64 // under which it was delivered
	commit int

	counted, child, cancelled, signalled bool
	outlived                             bool // it has set a check after its ownership had ended

	until  time.Time
	yield  func(struct{}) bool
	resume func() (struct{}, bool)
	kill   func()
}

// killed unwinds a command whose process has died.
type killed struct{}

func (c *command) start() {
	c.resume, c.kill = iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			if r := recover(); r != nil && r != (killed{}) {
				panic(r)
			}
		}()
		c.yield = yield
		c.run()
	})
	c.at.commands = append(c.at.commands, c)
}

func (c *command) sleep(d time.Duration) {
	c.until = c.w.now.Add(d)
	if d > 0 && !c.yield(struct{}{}) {
		panic(killed{})
	}
}

// exec runs a child process, and reports whether it was left to finish.
func (c *command) exec(d time.Duration) bool {
	c.child, c.signalled = true, false
	c.sleep(d)
	c.child = false
	return !c.signalled
}

func (c *command) run() {
	c.sleep(c.launch)
	c.counted, c.commit = true, c.pull.head
	if c.ending == forgeError {
		c.sleep(c.forge)
		return
	}
	c.read()
	if c.ending == declined || c.Label() == ledger.NameAutoplan && !c.w.autoplan || c.pull.closed && c.Name != forge.Unlock {
		return
	}
	c.exec(c.preHook)
	switch c.Name {
	case forge.Plan:
		c.plan()
	case forge.Apply:
		c.apply()
	case forge.Unlock:
		c.unlock()
	case forge.Cancel:
		for _, other := range c.at.commandsOf(c.pull) {
			other.cancelled = true
		}
	}
	c.sleep(c.forge)
	c.exec(c.postHook)
}

// front returns the ownership that serves a Redis command, or nil if Atlantis gets an error at once or gives up.
func (c *command) front() *ownership {
	for start := c.w.now; c.at.paused() && c.w.now.Sub(start) < redisPatience; {
		c.sleep(step)
	}
	if o := c.at.ownership(c.pull); o != nil && o.gate.Open && !c.at.paused() {
		return o
	}
	return nil
}

// reach returns the ownership if a Redis command reaches the cluster and passes the fence.
func (c *command) reach() *ownership {
	if o := c.front(); o != nil && c.w.quorum() && !o.fenced() {
		return o
	}
	return nil
}

// read reports whether a status read succeeds.
func (c *command) read() bool {
	o := c.front()
	if o == nil {
		return false
	}
	c.at.census.Read(c.pull.id, c.w.now)
	if c.reach() == nil {
		o.observe(rules.Doubted{})
		return false
	}
	return true
}

// store writes a status, and reports whether Atlantis sees that succeed.
func (c *command) store(written results) bool {
	o, late := c.front(), !c.w.quorum()
	unread := o == nil && c.at.paused() && c.w.rng.IntN(2) == 0 // it stays in the socket, and looks punctual afterwards
	if unread {
		o = c.at.ownership(c.pull)
	}
	if o == nil {
		return false
	}
	c.at.census.Writing(c.pull.id, c.w.now)
	c.at.backlog = append(c.at.backlog, func() {
		c.at.census.Wrote(c.pull.id, c.w.now)
		if o.fenced() {
			return
		}
		stored := c.w.write(c.pull, c.commit, written)
		stored.At = c.w.now
		c.w.stored(c, written)
		if late {
			stored.Discarded = true
			c.w.discard(c.pull)
		}
		o.observe(stored)
	})
	c.at.flush()
	var projects []compat.ProjectStatus
	for dir, status := range written {
		projects = append(projects, compat.ProjectStatus{RepoRelDir: dir, Workspace: "default", Status: status})
	}
	return !unread && (!late && !o.fenced() || rules.Conceals(o.gate.Writers, projects))
}

func (c *command) dirs() []string {
	return slices.DeleteFunc(slices.Clone(c.pull.dirs), func(dir string) bool { return !c.Selects(dir, "default", "") })
}

func (c *command) lock(dir string) bool {
	o := c.reach()
	if o != nil && !c.w.acquire(c.pull, dir) && o.gate.Queueing {
		o.observe(rules.Blocked{Key: keyOf(dir), Ticket: c.w.join(c.pull, dir).Ticket})
	}
	return o != nil && c.w.locks[dir].holder == c.pull
}

func (c *command) plan() {
	c.sleep(c.forge)
	written, made := results{}, []*planFile(nil)
	for _, dir := range c.dirs() {
		written[dir] = compat.PlanErrored
		delete(c.at.files(c.pull).plans, dir)
		if c.cancelled && len(written) > 1 || !c.lock(dir) {
			continue
		}
		if c.exec(c.work) && c.ending != stepFails {
			written[dir], made = compat.Planned, append(made, c.w.planned(c, dir))
		} else if c.reach() != nil {
			c.w.release(c.pull, dir)
		}
	}
	checks := c.w.policies && len(made) > 0 && len(made) == len(written)
	for _, plan := range made {
		plan.unchecked = checks
	}
	switch acknowledged := c.store(written); {
	case acknowledged:
		c.publish(truthful, rules.CheckPlan)
	case c.Label() == ledger.NameAutoplan:
		c.publish(unfounded, rules.CheckPlan, rules.CheckApply)
	default:
		c.publish(truthful, rules.CheckPlan) // it stays pending
		return
	}
	if !checks {
		return
	}
	c.sleep(c.forge)
	verdict := compat.PolicyCheckPassed
	if !c.exec(c.work) || c.ending == policyFails {
		verdict = compat.PolicyCheckErrored
	}
	written = maps.Clone(written)
	for _, plan := range made {
		written[plan.dir], plan.unchecked = verdict, verdict != compat.PolicyCheckPassed
	}
	if c.store(written) {
		c.publish(truthful, rules.CheckPolicy)
	} else {
		c.publish(unfounded, rules.CheckPolicy)
	}
}

// apply checks for no plan file, like a workflow with only run steps.
func (c *command) apply() {
	if !c.read() || c.pull.commit != c.commit {
		return
	}
	written := results{}
	var plans []*planFile
	for _, shown := range c.w.status(c.pull).Projects {
		if slices.Contains(c.dirs(), shown.RepoRelDir) && ledger.HasPlan(shown) && shown.Status != compat.PolicyCheckErrored {
			plans = append(plans, c.w.applying(c, shown.RepoRelDir))
		}
	}
	for _, plan := range plans {
		if !c.exec(c.work) {
			c.w.violate("an apply was signalled")
		}
		written[plan.dir], plan.applied = compat.ApplyErrored, c.ending != stepFails
		if plan.applied {
			written[plan.dir] = compat.Applied
		}
	}
	if len(plans) == 0 {
		return
	}
	c.sleep(c.forge)
	c.publish(truthful, rules.CheckApply)
	unapplied := func(p compat.ProjectStatus) bool { return p.Status != compat.Applied }
	if c.read() && c.store(written) && !slices.ContainsFunc(c.w.status(c.pull).Projects, unapplied) {
		c.w.merged(c)
	}
	if c.pull.applier == c && c.fence == c.pull.fence {
		c.pull.applier = nil
	}
}

func (c *command) unlock() {
	if o := c.reach(); o != nil && o.gate.Unlocking {
		if o.gate.Probing {
			o.observe(rules.Unlocked{})
		}
		c.w.release(c.pull, c.pull.dirs...)
		c.w.note(c.pull, "unlock")
	}
}
