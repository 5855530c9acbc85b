package rules

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// loadNext picks the first webhook that can be dropped or delivered. Only a cancel and a relayed comment overtake.
func (p *Pull) loadNext() {
	for i, e := range p.view.Inbox {
		if p.droppedBy(e) != "" || (i == 0 || e.Command == forge.Cancel || p.relays(e.Command)) && p.due(e.Command) {
			p.do(Load{e})
			return
		}
	}
}

// droppedBy returns the later command that makes a waiting one obsolete, or "".
func (p *Pull) droppedBy(e ledger.Entry) string {
	if e.Command == forge.Cancel || e.Command == ledger.NameClose || e.Command == ledger.NameLabels || p.relays(e.Command) {
		return ""
	}
	push := e.Command == ledger.NameAutoplan
	for _, later := range p.view.Inbox {
		switch {
		case later.Revision <= e.Revision || later.Command == ledger.NameLabels || p.relays(later.Command):
		case later.Command == forge.Cancel, later.Command == ledger.NameClose, later.Command == ledger.NameAutoplan && push:
			return later.Command
		default:
			push = false
		}
	}
	return ""
}

// due reports whether Atlantis may be given a command now.
func (p *Pull) due(label string) bool {
	switch {
	case label == ledger.NameLabels:
		return true
	case p.view.Intake == Unresponsive || p.view.Activity == Starting:
		return false
	case p.relays(label):
		return true
	case label == forge.Cancel:
		return p.Phase == Running || !p.leaving()
	case p.leaving():
		return false
	case label == ledger.NameClose:
		return !p.flight.has(ledger.Command.ChangesState) || p.view.Activity == Silent && !p.flight.owes(ledger.Command.ChangesState)
	case (label == forge.Plan || label == ledger.NameAutoplan) && p.doomed():
		return false
	}
	// A push does not start beside a cancelled plan: Atlantis would wait for the clone, and hold up every verdict.
	return p.view.Intake == Accepting && (p.Phase == Idle || p.fallback() || label == forge.Plan && p.cancelled())
}

func (l Loaded) apply(p *Pull) {
	if p.relays(l.Command.Name) { // out of order, so its template and labels are not used
		p.do(Relay{l.Entry, l.Webhook})
		return
	}
	if !l.Template.IsZero() {
		p.State.Template = l.Template
	}
	if l.Priority != nil {
		p.setPriority(&p.State.LabelPriority, *l.Priority)
	}
	if l.Command.Name == ledger.NameLabels || p.isEdit(l.Command) {
		p.account(l.Entry, Delivered)
		return
	}
	l = p.interpret(l)
	if outcome, why := p.judge(l); outcome != "" {
		p.withhold(l, outcome, why)
		return
	}
	switch {
	case l.Command.Name == ledger.NameClose:
		p.close(l.Entry)
	case l.Command.Name == forge.Cancel:
		p.State.CancelledAt = l.Entry.Revision
	case p.Phase == Idle: // it may have been reopened, and no clean-up must follow
		p.State.Closed = false
	case p.State.Closed && isPlan(l.Command):
		p.cleanUp()
		p.State.Closed = false
	}
	p.begin(l.Command)
	// A command that changes state leaves the inbox first, so it never runs twice. Any other leaves it afterwards.
	if l.Command.ChangesState() {
		p.save(l.Entry)
	} else {
		p.save()
	}
	p.do(Send{&l.Entry, l.Webhook, l.Command})
}

// judge returns the outcome of a webhook that Atlantis must not get, and the reason. Otherwise it returns "".
func (p *Pull) judge(l Loaded) (_ Outcome, why string) {
	switch cmd, by, objection := l.Command, p.droppedBy(l.Entry), p.objection(l.Entry.Revision); {
	case cmd.Name == "":
		return Unreadable, "its stored copy cannot be read. Repeat your last command"
	case by == forge.Cancel && cmd.Pushed:
		return Dropped, "it was cancelled before it started. The pushed commit has no plan. " + p.planAgain()
	case by == forge.Cancel:
		return Dropped, "it was cancelled before it started"
	case by == ledger.NameClose:
		return Dropped, "the pull request was closed before it started"
	case by != "":
		return Dropped, "a newer push replaced it"
	case p.now.Sub(l.Entry.Received) > ledger.EntryAgeMax && !is(forge.Plan, ledger.NameClose)(cmd):
		return Expired, fmt.Sprintf("it could not start within %.0f minutes. Repeat it", ledger.EntryAgeMax.Minutes())
	case cmd.ChangesState() && l.Frozen != "":
		return Refused, l.Frozen + ". Repeat it when the freeze has ended"
	case cmd.ChangesState() && objection != "":
		return Refused, objection
	case cmd.ChangesState() && cmd.Revised:
		return Refused, "its comment was edited or deleted, and may be older than the current plan. Write a new comment to run it"
	case isPlan(cmd) && p.flight.owes(ledger.Command.ChangesState):
		return Refused, "an apply may still be running. Repeat it when that has ended"
	}
	return "", ""
}

// withhold removes a webhook from the inbox, and explains that.
func (p *Pull) withhold(l Loaded, outcome Outcome, why string) {
	cmd := l.Command
	p.record(cmd, outcome, why)
	if cmd.Pushed && p.droppedBy(l.Entry) == forge.Cancel {
		p.noteCommit(cmd)
	}
	switch {
	case outcome == Unreadable:
		p.enqueue(ledger.Notice{Text: "a webhook was not delivered, because " + why})
	case outcome == Refused:
		n := ledger.Notice{Text: Subject(cmd) + " was refused, and nothing ran: " + why}
		if cmd.Unparsed {
			n.Text += ". " + textUnparsed
		} else if cmd.Name == forge.Apply {
			n.User = cmd.User
			p.suspect(CheckApply)
		}
		p.enqueue(n)
	case !cmd.Pushed || p.droppedBy(l.Entry) == forge.Cancel:
		p.enqueue(ledger.Notice{Text: Subject(cmd) + " was not run, because " + why})
	}
	p.account(l.Entry, outcome)
}

// objection returns why a command that changes state and was requested at that log index must not run, or "".
func (p *Pull) objection(requested uint64) string {
	switch s := &p.State; {
	case s.ApplyUnknown:
		return textApplyUnknown + ". " + p.planAgain() + ". A push, or a plan that was requested before the failure, does not count"
	case len(s.Todo) > 0:
		return "the pull request is being planned again. Review the new plan, then apply it"
	case p.flight.owes(changesPlans) || p.doomed():
		return "an earlier command may still be running. Repeat it when that has ended"
	case s.NeedsPlan != "":
		return s.NeedsPlan + ". " + p.planAgain()
	case requested < s.CancelledAt:
		return "it was cancelled before it started"
	case requested > s.PlannedAt:
		return ""
	case s.FailedAt == s.PlannedAt:
		return "the command that it waited for failed or left no result. Check that command's output, then comment again"
	}
	return "it was requested before the current plan was made. Review that plan, then apply it"
}

func (p *Pull) close(e ledger.Entry) {
	p.abandon()
	if p.State.ApplyUnknown {
		p.notify(textApplyUnknown)
	}
	p.State.Closed, p.State.InterruptedAt, p.State.ApplyUnknown = true, e.Revision, false
}

// closing reports whether the pull request is closed, or its close waits.
func (p *Pull) closing() bool {
	return p.State.Closed || slices.ContainsFunc(p.view.Inbox, func(e ledger.Entry) bool { return e.Command == ledger.NameClose })
}

func (a Answered) apply(p *Pull) {
	j := &p.flight.jobs[len(p.flight.jobs)-1]
	if a.Answer == Handled {
		j.stage = handled
	}
	p.reportRejection(j.Command, a.Rejection)
	if a.Answer == Started && a.Entry != nil {
		p.noteCommit(j.Command)
	}
	switch {
	case a.Entry != nil && a.Answer != NoAnswer:
		if j.Name == ledger.NameClose { // Atlantis does not repeat a clean-up that fails
			p.do(CleanUp{})
		}
		if a.Rejection == "" {
			p.record(j.Command, Delivered, "")
		}
		p.account(*a.Entry, cmp.Or(a.Rejection, Delivered))
	case a.Entry != nil && j.ChangesState():
		p.record(j.Command, Unknown, "Atlantis did not respond")
		p.enqueue(ledger.Notice{Text: "it is not known whether Atlantis received " + Subject(j.Command) + ". It is not repeated. If no result follows, comment it again"})
		p.account(*a.Entry, Unknown)
	}
}

// reportRejection replaces the error that the forge would have shown for its webhook.
func (p *Pull) reportRejection(cmd ledger.Command, rejection Outcome) {
	switch {
	case rejection == Forbidden: // Atlantis comments by itself, unless that is silenced
		p.record(cmd, rejection, "the repository is not in Atlantis's --repo-allowlist")
	case rejection == Rejected && cmd.Name == ledger.NameClose:
		p.record(cmd, rejection, "Atlantis's clean-up failed, so the agent released the locks")
	case rejection == Rejected:
		why := "Atlantis rejected it. The log of replica " + forge.Literal(p.Self) + " has the reason"
		p.record(cmd, rejection, why)
		p.enqueue(ledger.Notice{Text: Subject(cmd) + " was not run, because " + why})
	}
}

func (p *Pull) account(e ledger.Entry, outcome Outcome) {
	p.save(e)
	p.do(Account{e, outcome})
}

// inInbox reports whether a command will be delivered from its webhook.
func (p *Pull) inInbox(cmd ledger.Command) bool {
	return slices.ContainsFunc(p.view.Inbox, func(e ledger.Entry) bool { return e.Revision == cmd.Received })
}

// apply records an HTTP request as a running command. Without a user it is never repeated.
func (r Requested) apply(p *Pull) {
	cmd := named(ledger.NameRequest)
	if r.Applies {
		if why := p.objection(math.MaxUint64); why != "" { // it makes its own plan
			p.record(named(forge.Apply), Refused, why)
			p.save()
			p.do(Admit{why})
			return
		}
		cmd.Name = forge.Apply
	}
	p.record(cmd, started, "through Atlantis's API or web page")
	p.begin(cmd)
	p.save()
	p.do(Admit{})
}
