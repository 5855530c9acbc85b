package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// The outcomes that only the history has.
const (
	started      Outcome = "started"
	succeeded    Outcome = "succeeded"
	failed       Outcome = "failed"
	noResult     Outcome = "no-result"
	queued       Outcome = "queued"
	noticed      Outcome = "notice"
	checksFailed Outcome = "checks-failed"
	notPosted    Outcome = "not-posted"
	tookOver     Outcome = "took-over"
	handedOver   Outcome = "handed-over"
	ordered      Outcome = "ordered"
	released     Outcome = "released"
)

// record adds an event to the history, which the next save stores.
func (p *Pull) record(cmd ledger.Command, outcome Outcome, reason string) {
	p.State.Record(ledger.Event{Time: p.now, Replica: p.Self, User: cmd.User, Command: cmd.Summary(), Outcome: string(outcome), Reason: reason})
}

var statusNames = map[compat.ProjectPlanStatus]string{
	compat.Planned: "planned", compat.PlannedNoChanges: "without changes", compat.PlanErrored: "failed to plan", compat.PlanDiscarded: "discarded",
	compat.PolicyCheckPassed: "passed the policies", compat.PolicyCheckErrored: "failed the policies",
	compat.Applied: "applied", compat.ApplyErrored: "failed to apply",
}

// recordResult adds the statuses that a command has stored for its projects.
func (p *Pull) recordResult(cmd ledger.Command, projects []compat.ProjectStatus, s Stored) {
	outcome, counts := succeeded, map[compat.ProjectPlanStatus]int{}
	if anyIs(projects, compat.PlanErrored, compat.ApplyErrored, compat.PolicyCheckErrored) || cmd.Targeted() && len(projects) == 0 ||
		cmd.Name == forge.Apply && !cmd.Unparsed && !anyIs(projects, compat.Applied) && len(projects) > 0 {
		outcome = failed
	}
	for _, project := range projects {
		counts[project.Status]++
	}
	var parts []string
	for _, project := range projects {
		if n := counts[project.Status]; n > 0 {
			parts, counts[project.Status] = append(parts, fmt.Sprint(n, " ", cmp.Or(statusNames[project.Status], "unknown"))), 0
		}
	}
	if len(parts) == 0 {
		parts = []string{"no project"}
	}
	if s.Discarded && slices.ContainsFunc(projects, ledger.HasPlan) {
		outcome, parts = failed, append(parts, "but not stored in time")
	}
	if blocked := p.flight.blocked; len(blocked) > 0 {
		outcome, parts = queued, append([]string{"for " + blocked[0].Text()}, parts...)
	}
	p.record(cmd, outcome, strings.Join(parts, ", "))
}
