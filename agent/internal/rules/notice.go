package rules

import (
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	noticesMax   = 10
	noticePrefix = "lockcluster: "
	// noticeProject matches no project, so the apply that carries a notice could not apply anything.
	noticeProject = "lockcluster-notice"
	// refusalReads is the status read of an apply whose error Atlantis quotes.
	refusalReads = 2
)

const (
	textLost         = "the plan files were lost with the replica that made them"
	textApplyUnknown = "an apply was interrupted when its replica failed, and its outcome is unknown. Check the infrastructure and Terraform's state lock"
	textInterrupted  = "an operator interrupted the plan, so the plans were discarded"
	textWriteFailed  = "the result of a command could not be stored in time, so the plans were discarded"
	textReplayCut    = "not all plan commands could be repeated, so the plans were discarded"
	textFalseCheck   = "Do not merge on a check that reports 0/0 projects applied"
	textTurn         = "its turn in the queue has come"
)

func (p *Pull) planAgain() string { return "Comment `" + p.Executable + " plan` to plan again" }

// notify queues a text for the pull request. With a user, it explains why that user's apply failed.
func (p *Pull) notify(user, text string) {
	if n := (ledger.Notice{User: user, Text: text}); !slices.Contains(p.State.Notices, n) {
		p.State.Notices = append(p.State.Notices, n)
		p.State.Notices = p.State.Notices[max(0, len(p.State.Notices)-noticesMax):]
	}
}

// postNotice has Atlantis post a notice, so that the agent needs no forge client. Atlantis quotes two kinds of text: a
// command that it does not know, and the error that fails an apply's status read. The second also fails the commit
// status, but takes a turn like any command. It is not used before a plan of the agent's own.
func (p *Pull) postNotice() {
	if len(p.State.Notices) == 0 || p.view.Intake == Unresponsive {
		return
	}
	switch n := p.State.Notices[0]; {
	case n.User == "" || p.hasTodo() || p.State.Closed || p.view.Activity == Silent:
		p.State.Notices = p.State.Notices[1:]
		p.do(Post{noticePrefix + n.Text})
		p.save()
	case p.Phase == Idle && p.due(forge.Apply):
		p.begin(named(nameNotice))
		p.State.Posting, p.State.Notices = n, p.State.Notices[1:]
		p.save()
		p.do(Send{Command: ledger.Command{Command: forge.Command{Name: forge.Apply, Project: noticeProject}, User: n.User}})
	}
}

func (RefusalRead) apply(p *Pull) {
	p.flight.reads++
	if p.flight.reads == refusalReads {
		p.flight.finish(is(nameNotice))
	}
}

// endRefusal lets status reads pass again. A refusal that Atlantis has not read becomes a plain notice.
func (p *Pull) endRefusal() {
	if p.State.Posting.Text != "" && p.flight.reads < refusalReads {
		p.notify("", p.State.Posting.Text)
	}
	p.State.Posting = ledger.Notice{}
}
