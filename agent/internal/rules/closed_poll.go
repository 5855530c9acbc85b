package rules

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// The budget of a replica is a token bucket of 60 requests an hour and a burst of 16. The rest of 100 is left for a
// GitHub App's tokens, and for failures, which are charged afterwards.
const (
	requestCost = time.Minute
	burst       = 16 * requestCost
	// failureRequests is the most that a failed question has made: an App's installation, its token, and the read.
	failureRequests = 3
)

const (
	confirmAfter = time.Minute      // from the first answer to the second question
	blockerRest  = 5 * time.Minute  // between questions about a holder that blocks someone
	routineRest  = 15 * time.Minute // between questions about any other, and before the first
	routineTurn  = 5 * time.Minute  // blockers cannot keep all others waiting for longer
	postponement = 10 * time.Second
)

// Poll decides when a replica asks the forge whether a lock holder is closed. Each [Poll.Next] is followed by one
// [Poll.Report]. The zero value is ready for use.
type Poll struct {
	holders []*holder
	full    time.Time // when the bucket will be full again
	routine time.Time // of the last question about a holder that blocks nobody
}

type holder struct {
	ledger.Holder
	refusals  int // of its locks, since the last answer
	seen      time.Time
	asked     time.Time
	notBefore time.Time
	closed    ledger.Inquiry // under which the last answer was "closed"
}

func (h *holder) blocks() bool     { return h.Waiters+h.refusals > 0 }
func (h *holder) confirming() bool { return h.closed.Revision != 0 }

func (h *holder) due() time.Time {
	switch {
	case h.confirming():
		return h.asked.Add(confirmAfter)
	case h.blocks():
		return h.asked.Add(blockerRest)
	}
	return laterOf(h.seen, h.asked).Add(routineRest)
}

func laterOf(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Question asks for the state of a pull request. A first question has no inquiry: the caller starts one.
type Question struct {
	Pull    ledger.PullID
	Inquiry ledger.Inquiry
}

// Finding is the result of a [Question].
type Finding int

// The findings.
const (
	FoundError Finding = iota // a 404 too
	FoundOpen
	FoundClosed
	Postponed // no request was made, but one may be possible soon
	Skipped   // no request was made: the locks are gone, or the agent has no access to the repository
)

// Update sets the holders that this replica is responsible for. Their order breaks ties.
func (p *Poll) Update(now time.Time, holders []ledger.Holder) {
	listed := make(map[ledger.PullID]bool, len(holders))
	known := make(map[ledger.PullID]*holder, len(p.holders))
	for _, h := range p.holders {
		known[h.Pull] = h
	}
	for _, h := range holders {
		listed[h.Pull] = true
		if old := known[h.Pull]; old != nil {
			old.Holder = h
		} else {
			p.holders = append(p.holders, &holder{Holder: h, seen: now})
		}
	}
	p.holders = slices.DeleteFunc(p.holders, func(h *holder) bool { return !listed[h.Pull] && h.refusals == 0 && !h.confirming() })
}

// Refused reports that a command on this replica was refused a lock of a holder, which may be another replica's.
func (p *Poll) Refused(now time.Time, id ledger.PullID) { p.holder(now, id).refusals++ }

func (p *Poll) holder(now time.Time, id ledger.PullID) *holder {
	if i := slices.IndexFunc(p.holders, func(h *holder) bool { return h.Pull == id }); i >= 0 {
		return p.holders[i]
	}
	h := &holder{Holder: ledger.Holder{Pull: id}, seen: now}
	p.holders = append(p.holders, h)
	return h
}

// Suspend forgets all holders and answers, but not what was spent.
func (p *Poll) Suspend() { p.holders = nil }

// Next returns the question to ask now, if there is one. Routine questions leave the burst to blockers.
func (p *Poll) Next(now time.Time) (Question, bool) {
	if h := p.longestDue(now, (*holder).confirming); h != nil { // paid for with the first answer
		return Question{h.Pull, h.closed}, true
	}
	if p.full.After(now.Add(burst - requestCost)) {
		return Question{}, false
	}
	blocker, other := p.longestDue(now, (*holder).blocks), p.longestDue(now, func(h *holder) bool { return !h.blocks() })
	switch {
	case other != nil && (now.Sub(p.routine) >= routineTurn || blocker == nil && !p.full.After(now)):
		return Question{Pull: other.Pull}, true
	case blocker != nil:
		return Question{Pull: blocker.Pull}, true
	}
	return Question{}, false
}

func (p *Poll) longestDue(now time.Time, match func(*holder) bool) (first *holder) {
	for _, h := range p.holders {
		if match(h) && !laterOf(h.due(), h.notBefore).After(now) && (first == nil || h.due().Before(first.due())) {
			first = h
		}
	}
	return first
}

// Report records a finding, and returns the order that follows from it, or "". Only an owner releases locks, and a
// takeover discards imported plans, so a holder without an owner gets one only when it is found closed. Its inquiry
// then starts again.
func (p *Poll) Report(now time.Time, q Question, found Finding) ledger.Order {
	h := p.holder(now, q.Pull)
	second := h.confirming()
	if !second && found != Postponed && found != Skipped {
		p.spend(now, firstRequests(q.Inquiry.Forge))
		if !h.blocks() {
			p.routine = now
		}
	}
	h.closed, h.notBefore = ledger.Inquiry{}, now.Add(postponement)
	switch {
	case found == Postponed:
		return ""
	case found == FoundClosed && q.Inquiry.Generation == "":
		h.refusals++ // keeps it on this replica's list
		return ledger.OrderOwn
	}
	h.asked, h.refusals = now, 0
	switch {
	case found == FoundError:
		p.spend(now, failureRequests-1)
	case found == FoundClosed && second:
		return ledger.OrderRelease
	case found == FoundClosed:
		h.closed = q.Inquiry
		p.spend(now, 1)
	}
	return ""
}

// firstRequests returns the cost of a first question. Bitbucket Server may have to look up the project's key.
func firstRequests(kind forge.Kind) int {
	if kind == forge.BitbucketServer || kind == "" {
		return 2
	}
	return 1
}

func (p *Poll) spend(now time.Time, requests int) {
	p.full = laterOf(p.full, now).Add(time.Duration(requests) * requestCost)
}
