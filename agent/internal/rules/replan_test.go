package rules

import (
	"slices"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// commented returns the command that a user gives with "atlantis WORDS".
func commented(t *testing.T, user, words string) ledger.Command {
	t.Helper()
	cmd, ok := forge.Accounts{}.ParseCommand(forge.GitHub, "", "atlantis "+words)
	if !ok {
		t.Fatalf("%q is no command", words)
	}
	return ledger.Command{Command: cmd, User: user}
}

func spelled(commands []ledger.Command) (texts []string) {
	for _, cmd := range commands {
		texts = append(texts, cmd.User+": "+cmd.Comment(""))
	}
	return texts
}

func TestReplans(t *testing.T) {
	type commands = []ledger.Command
	project := func(dir, name string, status compat.ProjectPlanStatus) compat.ProjectStatus {
		return compat.ProjectStatus{RepoRelDir: dir, Workspace: "default", ProjectName: name, Status: status}
	}
	full, targeted := commented(t, "u1", "plan -- -var=v"), commented(t, "u2", "plan -d b -- -target=x")
	for name, c := range map[string]struct {
		plans    commands
		projects []compat.ProjectStatus
		want     commands
	}{
		"all planned": {
			commands{full, targeted},
			[]compat.ProjectStatus{project("a", "", compat.Planned), project("b", "", compat.PlannedNoChanges)},
			commands{commented(t, "u1", "plan -d a -w default -- -var=v"), targeted},
		},
		"equal arguments": {
			commands{full, commented(t, "u2", "plan -d b -- -var=v")},
			[]compat.ProjectStatus{project("a", "", compat.Planned), project("b", "", compat.Planned)},
			commands{full, commented(t, "u2", "plan -d b -- -var=v")},
		},
		"a command of an earlier commit": {commands{full, targeted}, []compat.ProjectStatus{project("b", "", compat.Planned)}, commands{targeted}},
		"the newest command for each unapplied project": {
			commands{full, targeted},
			[]compat.ProjectStatus{project("a", "", compat.Applied), project("b", "", compat.ApplyErrored), project("c", "named", compat.Planned)},
			commands{commented(t, "u1", "plan -p named -- -var=v"), targeted},
		},
		"discarded and failed": {
			commands{full},
			[]compat.ProjectStatus{project("a", "", compat.PlanDiscarded), project("b", "", compat.PlanErrored)},
			nil,
		},
		"unknown command": {
			commands{targeted},
			[]compat.ProjectStatus{project("a", "", compat.Planned), project("b", "", compat.Applied)},
			nil,
		},
	} {
		got := replans(c.plans, c.projects, "why")
		if !slices.Equal(spelled(got), spelled(c.want)) || slices.ContainsFunc(got, func(c ledger.Command) bool { return c.Why != "why" }) {
			t.Errorf("%s: got %+v, want %q with the reason", name, got, spelled(c.want))
		}
	}
}

func TestReplaces(t *testing.T) {
	for _, c := range []struct {
		cmd, old string
		want     bool
	}{
		{"plan", "plan -d a", true},
		{"unlock", "plan", true},
		{"plan -d a", "plan -d a -- -destroy", true},
		{"plan -d a", "plan -d a -w default", true},
		{"plan -d .", "plan", false},
		{"plan -d a", "plan", false},
		{"plan -d a", "plan -d b", false},
		{"plan -d a", "plan -d a -w other", false},
		{"plan -p x", "plan -p y", false},
		{"plan -d a", "unlock", false},
		{"apply", "plan", false},
	} {
		if got := replaces(commented(t, "", c.cmd), commented(t, "", c.old)); got != c.want {
			t.Errorf("%q replaces %q: got %t", c.cmd, c.old, got)
		}
	}
}
