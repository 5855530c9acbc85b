package rules_test

import (
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// checkState is who has last set a check, and how.
type checkState int

const (
	absent    checkState = iota
	truthful             // by Atlantis, from its results
	unfounded            // by Atlantis, passing with "0/0 projects"
	corrected            // failed by an agent
)

type check struct {
	state checkState
	by    *command
}

// forgeCall is an agent's request that the forge has not executed yet.
type forgeCall struct {
	effect  rules.Effect
	due     time.Time
	stopped bool
}

// callForge executes the calls that are due.
func (o *ownership) callForge() {
	w, p := o.at.w, o.pull
	o.calls = slices.DeleteFunc(o.calls, func(c *forgeCall) bool {
		reply := rules.Accepted
		if c.stopped || o.fenced() || w.now.Before(w.forgeOutage) {
			reply = rules.Retriable
		} else if w.now.Before(c.due) {
			return false
		}
		w.forgeCalls++
		switch e := c.effect.(type) {
		case rules.Post:
			if reply == rules.Accepted && strings.HasPrefix(e.Notice.Text, "still waiting") {
				p.waitNotices = append(p.waitNotices, e.Notice.Text)
			} else if reply == rules.Accepted {
				w.notice(p, "lockcluster: "+e.Notice.Text)
			}
			o.observe(rules.Posted{Notice: e.Notice, Reply: reply})
		case rules.FailChecks:
			for _, name := range e.Checks {
				if reply == rules.Accepted && !p.closed {
					p.checks[name] = check{state: corrected}
				}
			}
			o.observe(rules.ChecksFailed{Reply: reply})
		}
		return true
	})
}

func (c *command) publish(state checkState, names ...string) {
	if state == unfounded && !c.at.paused() {
		c.w.violate("%s: %s passed with 0/0, although the agent was running", c.pull.id, names)
	}
	c.outlived = c.fence != c.pull.fence
	for _, name := range names {
		if c.commit == c.pull.head {
			c.pull.checks[name] = check{state, c}
		}
	}
}

// judgeChecks requires that no unfounded check contradicts the status. A former owner must have lived to report it.
func (w *world) judgeChecks(p *pull) {
	contradictions := map[string]func(compat.ProjectStatus) bool{
		rules.CheckApply:  func(s compat.ProjectStatus) bool { return s.Status != compat.Applied },
		rules.CheckPlan:   func(s compat.ProjectStatus) bool { return s.Status == compat.PlanErrored },
		rules.CheckPolicy: func(s compat.ProjectStatus) bool { return s.Status == compat.PolicyCheckErrored },
	}
	for _, name := range []string{rules.CheckApply, rules.CheckPlan, rules.CheckPolicy} {
		c := p.checks[name]
		if c.state != unfounded || p.closed || c.by.at.dead && c.by.outlived {
			continue
		}
		if p.commit != p.head || slices.ContainsFunc(w.status(p).Projects, contradictions[name]) {
			w.violate("%s: its %s check still passes with 0/0", p.id, name)
		}
	}
}
