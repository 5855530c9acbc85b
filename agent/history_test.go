package agent_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

// history is what happened in a [workload].
type history struct {
	// journal has these lines, in the order of events. A PLAN is VERSION.PID; an ID is that of the comment, or "-".
	//
	//	plan|apply PROJECT PLAN ID REPLICA   a step has started
	//	applied PROJECT PLAN                 an apply has finished
	//	frozen REPLICA, resumed              the bounds of a freeze
	journal string
	logs    string // of all agents
	pulls   []pullHistory
}

type pullHistory struct {
	projects []string
	version  int // of the head commit
	merged   bool
	sent     []sentEvent // all were acknowledged
	comments []fakeforge.Comment
}

// sentEvent is a command or a new commit.
type sentEvent struct {
	fakeforge.Event
	command, id string // empty for a commit
	version     int    // of the head commit at that time
	comments    int    // on the pull request at that time
}

// violations returns the promises that were broken.
func (h history) violations() (found []string) {
	report := func(format string, args ...any) { found = append(found, fmt.Sprintf(format, args...)) }
	requested := map[string]int{} // the version by id
	for _, p := range h.pulls {
		for _, e := range p.sent {
			requested[e.id] = e.version
		}
	}
	current := map[string][]string{} // the plans that may be applied, by project
	ran, applied := map[string]bool{}, map[string]int{}
	frozen := ""
	for line := range strings.Lines(h.journal) {
		w := append(strings.Fields(line), "", "", "", "")
		kind, project, plan, id, replica := w[0], w[1], w[2], w[3], w[4]
		prefix, _, _ := strings.Cut(plan, ".")
		version, _ := strconv.Atoi(prefix)
		switch kind {
		case "frozen", "resumed":
			frozen = w[1]
		case "plan":
			if replica != frozen { // a former owner's plan continues after a freeze, and replaces none
				current[project] = nil
			}
			current[project] = append(current[project], plan)
		case "apply":
			if !slices.Contains(current[project], plan) || version < requested[id] {
				report("superseded plan: %s applied %s@%s on %s; current: %q, head: %d", id, project, plan, replica, current[project], requested[id])
			}
			if ran[project+id] || ran[project+"@"+plan] {
				report("applied twice: %s, %s@%s", id, project, plan)
			}
			ran[project+id], ran[project+"@"+plan] = true, true
		case "applied":
			applied[project] = version
		}
	}
	outcomes := h.outcomes()
	for i, p := range h.pulls {
		for _, project := range p.projects {
			if p.merged && applied[project] != p.version {
				report("wrong merge: #%d has version %d of %s, applied: %d", i+1, p.version, project, applied[project])
			}
		}
		for _, e := range p.sent {
			if outcomes[e.ID] == "" && !h.tookEffect(p, e) {
				report("lost event: %q %s on #%d, delivery %s", e.command, e.id, i+1, e.ID)
			}
		}
	}
	return found
}

// outcomes returns what the agents have logged, by delivery id.
func (h history) outcomes() map[string]string {
	outcomes := map[string]string{}
	for line := range strings.Lines(h.logs) {
		var entry struct{ Msg, Delivery, Outcome string }
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Msg == "handled a webhook" {
			outcomes[entry.Delivery] = entry.Outcome
		}
	}
	return outcomes
}

// tookEffect accounts for an event whose log line is missing: an agent can fail between the commit and the line.
func (h history) tookEffect(p pullHistory, e sentEvent) bool {
	replied := func(text string) bool {
		return slices.ContainsFunc(p.comments[e.comments:], func(c fakeforge.Comment) bool { return strings.Contains(c.Body, text) })
	}
	switch {
	case e.command == "":
		next := slices.IndexFunc(p.sent, func(other sentEvent) bool { return other.ID == e.ID }) + 1
		superseded := next < len(p.sent) && p.sent[next].command == "" // of consecutive pushes, the newest is planned
		return superseded || strings.Contains(h.journal, fmt.Sprintf("plan %s %d.", p.projects[0], e.version))
	case e.command == "unlock":
		return replied("have been unlocked")
	case strings.HasPrefix(e.command, "apply") && (replied(textApplyUnknown) || replied(textApplyRefused)):
		return true
	}
	return strings.Contains(h.journal, " "+e.id+" ")
}

// check fails the test for each violation, and logs the totals.
func (h history) check(t *testing.T) {
	t.Helper()
	for _, violation := range h.violations() {
		t.Error(violation)
	}
	outcomes, counts, events := h.outcomes(), map[string]int{}, 0
	for _, p := range h.pulls {
		for _, e := range p.sent {
			events++
			counts[outcomes[e.ID]]++
		}
	}
	unlogged := counts[""]
	delete(counts, "")
	t.Logf("%d pull requests, %d acknowledged commands: %v, %d without a log line; %d plan and %d apply steps; %s", len(h.pulls),
		events, counts, unlogged, strings.Count("\n"+h.journal, "\nplan "), strings.Count(h.journal, "\napply "), loadAverage())
}

func TestHistoryFindsEachViolation(t *testing.T) {
	const (
		planned = "plan x 2.10 - a\n"
		applied = "apply x 2.10 c1 a\napplied x 2.10\n"
	)
	for _, c := range []struct{ journal, want string }{
		{planned + applied, ""},
		{planned + "frozen b\nplan x 2.11 - b\nresumed\n" + applied, ""},
		{planned + "plan x 2.11 - b\n" + applied, "superseded plan"},
		{"plan x 1.9 - a\napply x 1.9 c1 a\n" + planned + "apply x 2.10 c2 a\napplied x 2.10\n", "superseded plan"},
		{planned + applied + "apply x 2.10 c2 b\n", "applied twice"},
		{planned + applied + "plan x 2.11 - b\napply x 2.11 c1 b\n", "applied twice"},
		{planned + "apply x 2.10 c1 a\n", "wrong merge"},
		{planned + "apply x 2.10 c2 a\napplied x 2.10\n", "lost event"},
	} {
		h := history{journal: c.journal, pulls: []pullHistory{{
			projects: []string{"x"}, version: 2, merged: true, sent: []sentEvent{{command: "apply", id: "c1", version: 2}},
		}}}
		got := h.violations()
		if kind, _, _ := strings.Cut(strings.Join(got, ""), ":"); kind != c.want || len(got) > 1 {
			t.Errorf("got %q, want %q for:\n%s", got, c.want, c.journal)
		}
	}
}
