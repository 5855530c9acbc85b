package owner

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	noticesMax   = 10
	noticePrefix = "lockcluster: "
	// noticeProject matches no project, so the apply that carries a notice could not apply anything.
	noticeProject = "lockcluster-notice"
)

// objection returns why a command that changes state and was requested at that log index must not run, or "".
func (p *pull) objection(requested uint64) string {
	switch state := &p.state; {
	case state.ApplyUnknown:
		return textInterrupted + ". " + p.planAgain()
	case len(state.Todo) > 0 || p.replanning():
		return "the pull request is being planned again. Review the new plan, then apply it"
	case state.NeedsPlan != "":
		return state.NeedsPlan + ". " + p.planAgain()
	case requested < state.CancelledAt:
		return "it was cancelled before it started"
	case requested <= state.PlannedAt:
		return "it was requested before the current plan was made. Review that plan, then apply it"
	}
	return ""
}

func (p *pull) executable() string { return cmp.Or(p.m.Settings.Executable, forge.DefaultExecutable) }

func (p *pull) planAgain() string { return "Comment `" + p.executable() + " plan` to plan again" }

// notify queues a text for the pull request. With a user, it explains why that user's apply failed.
func (p *pull) notify(user, text string) {
	if n := (ledger.Notice{User: user, Text: text}); !slices.Contains(p.state.Notices, n) {
		p.state.Notices = append(p.state.Notices, n)
		p.state.Notices = p.state.Notices[max(0, len(p.state.Notices)-noticesMax):]
	}
}

// postNotice has Atlantis post a notice, so that the agent needs no forge client. Atlantis quotes two kinds of text:
// the error that fails an apply's status read, and a command that it does not know. The first also fails the commit
// status, but would hit any other command of the pull request, so it needs an idle one. It is not used before a
// plan of the agent's own, which would have to wait for it to finish.
func (p *pull) postNotice(ctx context.Context) error {
	n := p.state.Notices[0]
	text := noticePrefix + n.Text
	p.log.Info("posting a notice", "text", n.Text)
	var err error
	if n.User != "" && !p.dirty() && (len(p.state.Todo) == 0 || p.state.ApplyUnknown) {
		p.state.Posting, err = n, p.failApply(ctx, n.User, text)
	} else if w, unusable := p.state.Template.Comment("lockcluster", p.executable()+" "+quoted(text)); unusable == nil {
		_, err = p.send(ctx, w)
	}
	if err != nil {
		return err
	}
	p.state.Notices = p.state.Notices[1:]
	_, err = p.save(ctx)
	return err
}

// repostRefusal queues the text of an apply that failed before Atlantis had read it, as a plain notice.
func (p *pull) repostRefusal() {
	var text string
	if p.update(func() { text, p.unposted = p.unposted, "" }); text != "" {
		p.notify("", strings.TrimPrefix(text, noticePrefix))
	}
}

// quoted returns text as one word of a comment.
func quoted(text string) string {
	return "'" + strings.Join(strings.Fields(strings.ReplaceAll(text, "'", " ")), " ") + ".'"
}

func (p *pull) failApply(ctx context.Context, user, text string) error {
	w, unusable := p.comment(user, forge.Command{Name: apply, Project: noticeProject})
	if unusable != nil {
		p.log.Warn("cannot post a notice", "error", unusable)
		return nil
	}
	defer p.Writing()()
	p.update(func() { p.refusal, p.reads, p.overlaps, p.last = text, 0, false, time.Now() })
	answer, err := p.send(ctx, w)
	p.update(func() {
		if p.delivered = time.Now(); !answer.Started {
			p.endRefusal()
		}
	})
	return err
}
