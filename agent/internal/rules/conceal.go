package rules

import (
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// Conceals reports whether the front answers OK to the failed write of a status with these projects. writers are the
// commands that may have sent it; none means that they are unknown.
//
// After an error, an autoplan and a policy check go on with an empty status and pass their checks with "0/0 projects".
// Other commands stop, as they should: after a failed read their status is incomplete.
func Conceals(writers []ledger.Command, projects []compat.ProjectStatus) bool {
	switch {
	case len(writers) == 1 && isAutoplan(writers[0]): // it lists all projects
		return len(projects) > 0
	case len(writers) == 0 || slices.ContainsFunc(writers, isAutoplan): // whoever it is, these pass no apply check and prevent an automerge
		return checked(projects) || anyIs(projects, compat.Planned, compat.PlanErrored)
	}
	return slices.ContainsFunc(writers, func(c ledger.Command) bool { return isPlan(c) && checked(selected(c, projects)) })
}

func (f *flight) writers() (commands []ledger.Command) {
	for _, j := range f.jobs {
		if writes(j.Command) {
			commands = append(commands, j.Command)
		}
	}
	return commands
}

// checked reports whether a project has a policy result.
func checked(projects []compat.ProjectStatus) bool {
	return anyIs(projects, compat.PolicyCheckPassed, compat.PolicyCheckErrored)
}
