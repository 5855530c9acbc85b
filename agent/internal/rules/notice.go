package rules

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// waitPatience is how long a command waits without a notice.
	waitPatience = 30 * time.Second
	// delayShown is the age from which a comment states the time of its notice.
	delayShown = time.Minute
)

// A text is Markdown without a final period. Whatever comes from a user passes through [forge.Literal].
const (
	textLost         = "the plan files were lost with the replica that made them"
	textPlanCut      = "a plan was interrupted when its replica failed"
	textApplyUnknown = "an apply was interrupted when its replica failed, and its outcome is unknown. Check the infrastructure and Terraform's state lock"
	textInterrupted  = "an operator interrupted the plan, so the plans were discarded"
	textWriteFailed  = "the result of a command could not be stored in time, so the plans were discarded"
	textReplayCut    = "not all plan commands could be repeated, so the plans were discarded"
	textFalseCheck   = "Do not merge on a check that reports 0/0 projects"
	textMayHaveRun   = "The command may have changed the infrastructure or Terraform's state: read its output"
	textTurn         = "its turn in the queue has come"
)

// Comment returns a notice as a forge shows it. Atlantis takes no comment of several lines for a command, and hides
// none whose first line names no command.
func Comment(n ledger.Notice, now time.Time) string {
	const heading = "**lockcluster**\n\n"
	if n.At.IsZero() || n.Text == "" {
		return heading + forge.Literal(n.Text)
	}
	text := heading + strings.ToUpper(n.Text[:1]) + n.Text[1:] + "."
	if now.Sub(n.At) >= delayShown {
		text += "\n\nThis notice is from " + n.At.UTC().Format(time.DateTime) + " UTC, and could not be posted earlier."
	}
	return text
}

// Subject names a command in a notice.
func Subject(cmd ledger.Command) string {
	if cmd.Summary() == ledger.NameComment {
		return "the comment by " + forge.Literal(cmd.User)
	}
	return "the " + cmd.Name + " requested by " + forge.Literal(cmd.User)
}

func (p *Pull) planAgain() string { return "Comment `" + p.Executable + " plan` to plan again" }

// ifPending is the advice for checks that Atlantis may not have completed. The agent never passes one.
func (p *Pull) ifPending() string {
	return "If a check stays pending or an automerge is missing, comment `" + p.Executable + " plan`, then apply that plan"
}

// notify queues a text for the pull request, and adds it to the history.
func (p *Pull) notify(text string) {
	p.record(ledger.Command{}, noticed, text)
	p.enqueue(ledger.Notice{Text: text})
}

// announcePlan explains the next plan, which nobody has just asked for.
func (p *Pull) announcePlan(why string) {
	if p.hasTodo() && isPlan(p.State.Todo[0]) {
		p.notify("planning again, because " + why + ". Review the new plan before you apply it")
	}
}

// announceWaits reports each command once that has waited for long.
func (p *Pull) announceWaits() {
	var labels []string
	for _, e := range p.view.Inbox {
		if e.Revision <= p.State.Announced || e.Order != "" || e.Command == ledger.NameLabels || e.Command == ledger.NameClose ||
			p.flight.has(func(c ledger.Command) bool { return c.Received == e.Revision }) {
			continue
		}
		if p.now.Sub(e.Received) < waitPatience {
			break
		}
		p.State.Announced = e.Revision
		if !slices.Contains(labels, forge.Literal(e.Command)) {
			labels = append(labels, forge.Literal(e.Command))
		}
	}
	if len(labels) == 0 {
		return
	}
	advice := "It keeps its turn, so do not repeat it"
	if slices.Contains(labels, forge.Literal(forge.Apply)) && slices.ContainsFunc(p.State.Running, isPlan) {
		advice = "The apply will be refused, because nobody has reviewed the new plan. Repeat it after that review"
	}
	p.notify(fmt.Sprintf("still waiting after %.0f seconds: %s. It has not started, because %s. %s", waitPatience.Seconds(), strings.Join(labels, ", "), p.obstacle(), advice))
	p.save()
}

func (p *Pull) obstacle() string {
	switch {
	case p.view.Intake == Unresponsive:
		return "Atlantis does not respond"
	case len(p.flight.jobs) > 0:
		return "this pull request's earlier `" + p.flight.jobs[0].Label() + "` comes first"
	case p.leaving():
		return "this pull request is moving to another replica"
	}
	return "its replica is busy"
}
