// Package comments checks the tables that specify the agent's comment parser against Atlantis's own
// code, which only this module links. The agent's tests run the same tables.
package comments

import (
	"cmp"
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/runatlantis/atlantis/server/core/config/valid"
	"github.com/runatlantis/atlantis/server/events"
	"github.com/runatlantis/atlantis/server/events/command"
	"github.com/runatlantis/atlantis/server/events/models"
)

func table[T any](t *testing.T, name string) (rows []T) {
	t.Helper()
	data, err := os.ReadFile("../../../agent/internal/forge/testdata/" + name)
	if err == nil {
		err = json.Unmarshal(data, &rows)
	}
	if err != nil || len(rows) == 0 {
		t.Fatalf("read %s: %d rows, %v", name, len(rows), err)
	}
	return rows
}

// parsed is the JSON form of the agent's command.
type parsed struct {
	Name, Dir, Workspace, Project string
	Args, Extra                   []string
	Verbose                       bool
	AutoMergeDisabled             bool   `json:"auto_merge_disabled"`
	AutoMergeMethod               string `json:"auto_merge_method"`
	PolicySet                     string `json:"policy_set"`
	ClearPolicyApproval           bool   `json:"clear_policy_approval"`
}

func (p *parsed) atlantis(t *testing.T) *events.CommentCommand {
	t.Helper()
	if p == nil {
		return nil
	}
	i := slices.IndexFunc(command.AllCommentCommands, func(n command.Name) bool { return n.String() == p.Name })
	if i < 0 {
		t.Fatalf("Atlantis has no command %q", p.Name)
	}
	sub, args := "", p.Args
	if p.Name == "state" {
		sub, args = args[0], args[1:]
	}
	return &events.CommentCommand{
		Name: command.AllCommentCommands[i], SubName: sub, Flags: append(p.Extra, args...),
		RepoRelDir: p.Dir, Workspace: p.Workspace, ProjectName: p.Project, Verbose: p.Verbose,
		AutoMergeDisabled: p.AutoMergeDisabled, AutoMergeMethod: p.AutoMergeMethod,
		PolicySet: p.PolicySet, ClearPolicyApproval: p.ClearPolicyApproval,
	}
}

func TestComments(t *testing.T) {
	hosts := map[string]models.VCSHostType{
		"": models.Github, "gitlab": models.Gitlab, "gitea": models.Gitea,
		"bitbucket-cloud": models.BitbucketCloud, "azure-devops": models.AzureDevops,
	}
	unseen := slices.Clone(command.AllCommentCommands)
	for _, row := range table[struct {
		Forge, Comment, Executable, User string
		Command                          *parsed
	}](t, "comments.json") {
		user := cmp.Or(row.User, "bot")
		parser := events.NewCommentParser(user, user, user, user, user, cmp.Or(row.Executable, "atlantis"), command.AllCommentCommands, nil)
		got, want := parser.Parse(row.Comment, hosts[row.Forge]).Command, row.Command.atlantis(t)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%q: Atlantis parses %v, the table has %v", row.Comment, got, want)
		}
		unseen = slices.DeleteFunc(unseen, func(n command.Name) bool { return got != nil && got.Name == n })
	}
	if len(unseen) > 0 {
		t.Errorf("the table lacks the commands %v", unseen)
	}
}

func TestGlobs(t *testing.T) {
	for _, row := range table[struct {
		Glob             string
		Selected, Others []string
	}](t, "globs.json") {
		for _, dir := range slices.Concat(row.Selected, row.Others) {
			config := valid.RepoCfg{Projects: []valid.Project{{Dir: dir, Workspace: "default"}}}
			if got := len(config.FindProjectsByDirPatternWorkspace(row.Glob, "default")) == 1; got != slices.Contains(row.Selected, dir) {
				t.Errorf("%s selects %s: Atlantis says %t", row.Glob, dir, got)
			}
		}
	}
}
