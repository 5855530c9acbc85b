package owner

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/front"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

const (
	textWriteFailed = "the result of a command could not be stored in time, so the plans were discarded"
	textFalseCheck  = "Do not merge on a check that reports 0/0 projects applied"
)

// recordResults updates the state for the locks that Atlantis was refused and the statuses that it has written.
func (p *pull) recordResults(ctx context.Context) error {
	var stored []front.Stored
	var refusals []refusal
	p.update(func() { stored, refusals, p.stored, p.refusals = p.stored, p.refusals, nil, nil })
	for _, r := range refusals {
		p.recordRefusal(r)
	}
	if len(stored) > 0 && p.replanning() {
		p.replanned = time.Now()
	}
	for _, s := range stored {
		p.recordResult(s)
	}
	if !p.replanning() {
		p.freeSlot()
	}
	p.update(func() { p.applies = p.state.Applying() })
	_, err := p.save(ctx)
	return err
}

// recordResult takes a status write for the end of the running commands: Atlantis runs one at a time for a pull
// request and refuses the others. An apply counts as finished only if it is the only one and left a result.
func (p *pull) recordResult(s front.Stored) {
	state := &p.state
	written, _ := compat.DecodePullStatus(s.Written)
	applied := slices.ContainsFunc(written.Projects, func(project compat.ProjectStatus) bool {
		return project.Status == compat.Applied || project.Status == compat.ApplyErrored
	})
	if i := slices.IndexFunc(state.Running, isPlan); i >= 0 {
		state.PlannedAt = max(state.PlannedAt, s.Index)
		// The oldest command is the one that ran, unless it had already ended without a result.
		if cmd := state.Running[i]; !applied || !slices.ContainsFunc(state.Running[:i], func(c ledger.Command) bool { return c.ChangesState() }) {
			p.recordPlan(cmd)
			p.reviewWaits(cmd, s, written)
		}
	}
	var running []ledger.Command
	for i, cmd := range state.Running {
		// An unlock runs beside other commands and writes no status. It is obsolete once a later plan has stored one.
		if cmd.ChangesState() && (len(state.Running) > 1 || !applied) || cmd.Name == unlock && !slices.ContainsFunc(state.Running[i:], isPlan) {
			running = append(running, cmd)
		}
	}
	if s.Discarded && state.NeedsPlan != textWriteFailed {
		p.reportDiscarded(written.Projects, applied)
	}
	state.Running, state.Posting = running, ledger.Notice{}
	p.blocked = nil
}

// reportDiscarded reports a status write that Atlantis saw fail. After an autoplan, even a failed one, Atlantis then
// passes the apply check with "0/0 projects". A notice in a user's name fails that check again.
func (p *pull) reportDiscarded(projects []compat.ProjectStatus, applied bool) {
	// A write that times out as it commits is reported twice, and its plan is recorded by the first report.
	writers := slices.Concat(p.state.Running, p.state.Plans[max(0, len(p.state.Plans)-1):])
	switch i := slices.IndexFunc(writers, isAutoplan); {
	case i >= 0 && !applied && len(projects) > 0:
		p.notify(writers[i].User, textWriteFailed+". "+textFalseCheck+". "+p.planAgain())
	case slices.ContainsFunc(projects, ledger.HasPlan):
		p.notify("", textWriteFailed+". "+p.planAgain())
	default:
		return
	}
	p.state.NeedsPlan = textWriteFailed
}

// recordPlan keeps the command of a stored plan: its arguments, such as -target, are stored nowhere else.
func (p *pull) recordPlan(cmd ledger.Command) {
	state := &p.state
	switch {
	case cmd.Why != "":
	case state.ApplyUnknown && !cmd.Pushed && cmd.Received > state.InterruptedAt: // a person has taken over
		state.ApplyUnknown, state.Todo = false, nil
	case cmd.Pushed:
		p.supersede(cmd)
	}
	if cmd.Received > state.InterruptedAt { // it was reopened
		state.Closed = false
	}
	state.NeedsPlan, cmd.Why, cmd.Tries = "", "", 0
	state.Plans = append(slices.DeleteFunc(state.Plans, func(old ledger.Command) bool { return replaces(cmd, old) }), cmd)
	state.Plans = state.Plans[max(0, len(state.Plans)-plansMax):]
	p.update(func() { p.unlocking = false })
}

// settle records that Atlantis has finished, and marks the files as current.
func (p *pull) settle(ctx context.Context) error {
	p.unsettled, p.replanned = true, time.Time{}
	p.freeSlot()
	if p.state.Closed {
		if err := p.cleanUp(ctx); err != nil {
			return err
		}
	}
	if p.is(func() bool { return p.unread }) && p.state.Applying() {
		if err := p.discardUnrecorded(ctx); err != nil {
			return err
		}
	}
	p.update(func() { p.unread = false })
	if p.blocked = nil; len(p.state.Running) > 0 || p.state.Posting.Text != "" {
		if p.replanning() { // it ended without a result
			p.m.Mirror.Read(func(v *ledger.View) { p.state.PlannedAt = max(p.state.PlannedAt, v.Index) })
		}
		p.state.Running, p.state.Posting = nil, ledger.Notice{}
		if _, err := p.save(ctx); err != nil {
			return err
		}
	}
	if err := p.passOn(ctx); err != nil {
		return err
	}
	if p.unsettled = false; p.early { // a workflow hook may have changed the files since
		p.stopSealing()
		p.early, p.repack = false, true
	}
	return p.markFiles(ctx)
}

// discardUnrecorded discards the plans after an apply that left no result. Atlantis writes none if it cannot read
// the status first, so a plan that it has applied would stay applicable.
func (p *pull) discardUnrecorded(ctx context.Context) error {
	status, err := p.status(ctx)
	if err != nil || !slices.ContainsFunc(status.Decoded().Projects, ledger.HasPlan) {
		return err
	}
	p.state.NeedsPlan = textWriteFailed
	p.notify("", textWriteFailed+". "+p.planAgain())
	return ledger.Retry(ctx, func() error { return p.m.Store.ChangeStatus(ctx, p.fence, p.id, ledger.DiscardAll) })
}

// markFiles records on the disk which state the files belong to, and offers them for a copy if they hold a plan.
func (p *pull) markFiles(ctx context.Context) error {
	status, err := p.status(ctx)
	if err != nil {
		return err
	}
	if p.emptyAt = (time.Time{}); status.Stored == nil && len(status.Locks)+len(p.state.Queue.Waits) == 0 && !p.state.ApplyUnknown {
		p.emptyAt = time.Now()
	}
	mark := markOf(&p.state, status)
	if err := p.m.Disk.Mark(p.id.Repo, p.id.Number, mark); err != nil {
		p.log.Warn("could not mark the files as current: a restart will plan again", "error", err)
	}
	if !slices.ContainsFunc(status.Decoded().Projects, ledger.HasPlan) {
		mark = ""
	}
	if p.early = p.dirty(); mark != p.mark {
		p.stopSealing()
		p.mark = mark
	}
	return nil
}

// markOf identifies the files that belong to a state. Any command changes the generation. The status revision and
// the lock tokens reveal a command that went on after it was taken for finished.
func markOf(state *ledger.State, status ledger.Status) string {
	sum := sha256.New()
	_, _ = fmt.Fprintln(sum, state.Generation, status.Revision)
	for i := range status.Locks {
		_, _ = fmt.Fprintln(sum, status.Locks[i].Token)
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}
