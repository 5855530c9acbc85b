package rules

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// verdictAge is how long the forge's second answer permits a release. During an outage a reopening is not stored.
const verdictAge = 30 * time.Second

const textClosed = "the forge reports this pull request as closed, so its locks were released and its plans deleted. If you reopen it, plan again"

// ReleaseClosed is the effect of [ledger.Store.ReleaseClosed]. If that has released the locks, [ClosedReleased] responds.
type ReleaseClosed struct {
	Inquiry  ledger.Inquiry
	Deadline time.Time
}

func (ReleaseClosed) effect() {}

// ClosedReleased responds to [ReleaseClosed].
type ClosedReleased struct{}

// undisturbed reports whether no command runs and no webhook waits.
func (p *Pull) undisturbed() bool {
	return p.Phase == Idle && !slices.ContainsFunc(p.view.Inbox, func(e ledger.Entry) bool { return e.Order == "" })
}

// obeyRelease returns the release, unless Atlantis has been given anything since the inquiry began.
func (p *Pull) obeyRelease(e ledger.Entry) []Effect {
	q, ok := e.Inquiry()
	if !ok || !p.undisturbed() || p.State.ApplyUnknown || q.Generation != p.State.Generation {
		return nil
	}
	return []Effect{ReleaseClosed{q, e.Received.Add(verdictAge)}}
}

// apply cleans up the rest. It does not set State.Closed, whose clean-up would release newer locks too.
func (ClosedReleased) apply(p *Pull) {
	p.retire()
	p.record(named(ledger.NameClose), released, "the forge has twice reported the pull request as closed")
	p.notify(textClosed)
	p.save()
	p.do(RemoveFiles{})
}

// obeyForget closes the pull request without Atlantis and the forge, where its repository may no longer exist.
func (p *Pull) obeyForget(e ledger.Entry) {
	if !p.undisturbed() {
		p.record(named(string(e.Order)), Refused, "the pull request was not idle")
		return
	}
	p.retire()
	p.State.Closed, p.State.InterruptedAt, p.State.ApplyUnknown, p.State.Notices = true, e.Revision, false, nil
}

// retire gives up the files and all further work on an idle pull request.
func (p *Pull) retire() {
	p.stopCopy()
	p.abandon()
	p.touch()
	p.Phase, p.State.Suspect = Settling, nil
}
