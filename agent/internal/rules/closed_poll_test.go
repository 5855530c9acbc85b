package rules

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// polling runs a [Poll] in virtual time. The holders are numbered from 0, and the blockers come first.
type polling struct {
	Poll
	now      time.Time
	list     []ledger.Holder
	answer   func(number, earlier int) Finding
	asked    map[int][]time.Time
	released map[int]time.Time
	requests []time.Time
	token    time.Time // when the GitHub App's token is renewed
}

func newPolling(holders, blockers int, answer func(number, earlier int) Finding) *polling {
	p := &polling{now: time.Unix(1e9, 0), answer: answer, asked: map[int][]time.Time{}, released: map[int]time.Time{}}
	for n := range holders {
		p.list = append(p.list, ledger.Holder{Pull: ledger.PullID{Number: n}, Waiters: max(0, blockers-n)})
	}
	p.Update(p.now, p.list)
	return p
}

// answering repeats a sequence of findings for each holder.
func answering(findings ...Finding) func(int, int) Finding {
	return func(_, earlier int) Finding { return findings[earlier%len(findings)] }
}

func (p *polling) run(d time.Duration) *polling {
	for end := p.now.Add(d); p.now.Before(end); p.now = p.now.Add(time.Second) {
		if p.now.Second() == 0 {
			p.Update(p.now, p.list)
		}
		if q, ok := p.Next(p.now); ok {
			p.ask(q)
		}
	}
	return p
}

func (p *polling) ask(q Question) {
	n := q.Pull.Number
	found, requests := p.answer(n, len(p.asked[n])), 1
	if found == FoundError {
		requests = failureRequests
	} else if p.now.After(p.token) {
		requests, p.token = 3, p.now.Add(50*time.Minute) // with the installation and the token
	}
	p.asked[n], p.requests = append(p.asked[n], p.now), append(p.requests, slices.Repeat([]time.Time{p.now}, requests)...)
	q.Inquiry = ledger.Inquiry{Revision: 1, Generation: "g", Forge: forge.GitHub}
	if p.Report(p.now, q, found) == ledger.OrderRelease {
		p.released[n] = p.now
		p.list = slices.DeleteFunc(p.list, func(h ledger.Holder) bool { return h.Pull == q.Pull })
	}
}

// peak returns the most requests in any hour.
func (p *polling) peak() (most int) {
	for first, at := range p.requests {
		end, _ := slices.BinarySearchFunc(p.requests, at.Add(time.Hour+1), time.Time.Compare)
		most = max(most, end-first)
	}
	return most
}

var pollLoads = []struct {
	name     string
	blockers int
	findings []Finding
}{
	{"open", 0, []Finding{FoundOpen}},
	{"closed", 0, []Finding{FoundClosed}},
	{"open-blockers", 100, []Finding{FoundOpen}},
	{"closed-blockers", 100, []Finding{FoundClosed}},
	{"failing", 100, []Finding{FoundError}},
	{"failing-confirmations", 100, []Finding{FoundClosed, FoundError}},
}

// BenchmarkPollBudget reports a replica's forge requests in the busiest hour of a virtual day.
func BenchmarkPollBudget(b *testing.B) {
	for _, holders := range []int{100, 1000} {
		for _, load := range pollLoads {
			b.Run(fmt.Sprint(holders, "/", load.name), func(b *testing.B) {
				var peak int
				for b.Loop() {
					peak = newPolling(holders, load.blockers, answering(load.findings...)).run(24 * time.Hour).peak()
				}
				b.ReportMetric(float64(peak), "requests/h")
			})
		}
	}
}

func TestPollKeepsItsBudget(t *testing.T) {
	for _, load := range pollLoads {
		if peak := newPolling(200, load.blockers, answering(load.findings...)).run(2 * time.Hour).peak(); peak < 50 || peak > 100 {
			t.Errorf("%s: %d requests in an hour", load.name, peak)
		}
	}
}

func TestPollNeedsTwoClosedAnswersInARow(t *testing.T) {
	for _, between := range []Finding{FoundError, FoundOpen, Skipped} {
		if p := newPolling(1, 1, answering(FoundClosed, between)).run(time.Hour); len(p.released) > 0 || len(p.asked[0]) < 4 {
			t.Errorf("with finding %d in between: released %v after %d questions", between, p.released, len(p.asked[0]))
		}
	}
	p := newPolling(1, 1, answering(FoundClosed)).run(time.Second)
	p.Suspend()
	if p.run(time.Hour); len(p.asked[0]) != 3 || p.released[0].Sub(p.asked[0][1]) != time.Minute {
		t.Errorf("suspended after the first answer: asked %v, released %v", p.asked, p.released)
	}
}

func TestPollAsksAboutNewBlockersFirst(t *testing.T) {
	for blockers, limit := range map[int]time.Duration{0: time.Second, 1: time.Second, 50: 2 * requestCost} {
		p := newPolling(200, blockers, answering(FoundOpen)).run(2 * time.Hour)
		p.Refused(p.now, ledger.PullID{Number: 999}) // another replica's
		if len(p.run(limit).asked[999]) != 1 || len(p.run(time.Hour).asked[999]) != 1 {
			t.Errorf("with %d open blockers: asked %v, want once within %s", blockers, p.asked[999], limit)
		}
	}
}

func TestPollStarvesNobody(t *testing.T) {
	if p := newPolling(60, 50, answering(FoundOpen)).run(90 * time.Minute); len(p.asked) != 60 {
		t.Errorf("asked about %d of 60 holders", len(p.asked))
	}
	if p := newPolling(80, 1, answering(FoundOpen)).run(2 * time.Hour); len(p.asked) != 80 || len(p.asked[0]) != 24 {
		t.Errorf("asked about %d of 80 holders, and %d times about the blocker", len(p.asked), len(p.asked[0]))
	}
}

func TestPollGivesOnlyClosedHoldersAnOwner(t *testing.T) {
	for found, want := range map[Finding]ledger.Order{FoundOpen: "", FoundError: "", FoundClosed: ledger.OrderOwn} {
		if got := new(Poll).Report(time.Time{}, Question{Inquiry: ledger.Inquiry{Revision: 1}}, found); got != want {
			t.Errorf("finding %d: order %q, want %q", found, got, want)
		}
	}
}
