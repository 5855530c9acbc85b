package forge_test

import (
	"cmp"
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// table reads a file in testdata. The package compat/atlantis/comments checks the same files against
// Atlantis's own code.
func table[T any](t testing.TB, name string) (rows []T) {
	t.Helper()
	data, err := os.ReadFile("testdata/" + name)
	if err == nil {
		err = json.Unmarshal(data, &rows)
	}
	if err != nil || len(rows) == 0 {
		t.Fatalf("read %s: %d rows, %v", name, len(rows), err)
	}
	return rows
}

type commentRow struct {
	Forge                     forge.Kind
	Comment, Executable, User string
	Command                   *forge.Command
}

func TestParseCommand(t *testing.T) {
	for _, row := range table[commentRow](t, "comments.json") {
		a := accounts(forge.BitbucketCloud, "")
		a.GitHub.User = cmp.Or(row.User, "@bot")
		got, ok := a.ParseCommand(cmp.Or(row.Forge, forge.GitHub), row.Executable, row.Comment)
		if ok != (row.Command != nil) || ok && !reflect.DeepEqual(got, *row.Command) {
			t.Errorf("%q: got %+v, %t, want %+v", row.Comment, got, ok, row.Command)
		}
		if want := slices.Contains([]string{"apply", "import", "state"}, got.Name); got.ChangesState() != want {
			t.Errorf("%q: ChangesState is not %t", row.Comment, want)
		}
	}
}

func TestSelects(t *testing.T) {
	type project struct{ dir, workspace, name string }
	all := []project{{".", "default", ""}, {".", "prod", ""}, {"a", "default", "app.1"}, {"a", "prod", "app-1"}}
	for _, c := range []struct {
		cmd  forge.Command
		want []project
	}{
		{forge.Command{}, all},
		{forge.Command{Dir: "."}, all[:1]},
		{forge.Command{Workspace: "prod"}, all[1:2]},
		{forge.Command{Dir: "a"}, all[2:3]},
		{forge.Command{Dir: "[a-z]", Workspace: "prod"}, all[3:]},
		{forge.Command{Project: ".*"}, all[2:]},
		{forge.Command{Project: "app.1"}, all[2:]},
		{forge.Command{Project: "app.1", LiteralProject: true}, all[2:3]},
		{forge.Command{Project: "app"}, nil},
		{forge.Command{Project: "("}, nil},
	} {
		got := slices.DeleteFunc(slices.Clone(all), func(p project) bool { return !c.cmd.Selects(p.dir, p.workspace, p.name) })
		if !slices.Equal(got, c.want) {
			t.Errorf("%q selects %v, want %v", c.cmd.Comment("run"), got, c.want)
		}
	}
}

func TestSelectsGlobs(t *testing.T) {
	for _, row := range table[struct {
		Glob             string
		Selected, Others []string
	}](t, "globs.json") {
		for _, dir := range slices.Concat(row.Selected, row.Others) {
			if want := slices.Contains(row.Selected, dir); (forge.Command{Dir: row.Glob}).Selects(dir, "default", "") != want {
				t.Errorf("%s selects %s: want %t", row.Glob, dir, want)
			}
		}
	}
}

// Atlantis replaces quotation marks from Azure DevOps, so a replayed comment must have none.
func TestCommentSurvivesAzure(t *testing.T) {
	a, all := accounts(forge.Azure, base), samples(base, "infra")
	s := all[slices.IndexFunc(all, func(s sample) bool { return s.forge == forge.Azure })]
	_, e := receive(t, a, s.header, s.body)
	want := forge.Command{Name: forge.Plan, Dir: "a b", Extra: []string{"-var", "x=&#34;1&#34; "}}
	w, err := e.Template.Comment("dev", want.Comment(""))
	if err != nil {
		t.Fatal(err)
	}
	_, e = receive(t, a, a.Header(w), string(w.Body))
	if got, _ := a.ParseCommand(forge.Azure, "", e.Comment); !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// FuzzCommand checks that Comment is the inverse of ParseCommand.
func FuzzCommand(f *testing.F) {
	for _, row := range table[commentRow](f, "comments.json") {
		f.Add(row.Comment)
	}
	a := accounts(forge.GitHub, "")
	f.Fuzz(func(t *testing.T, comment string) {
		want, ok := a.ParseCommand(forge.GitHub, "", comment)
		again := want.Comment("")
		if !ok || !utf8.ValidString(comment) || strings.Contains(again, "\n") {
			return
		}
		if got, ok := a.ParseCommand(forge.GitHub, "", again); !ok || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q is %+v, but its comment %q is %+v", comment, want, again, got)
		}
	})
}

func TestProseIsNotAddressedToAtlantis(t *testing.T) {
	for comment, want := range map[string]bool{
		"Run terraform fmt first.\nThen it is fine.": false, "Atlantis failed:\n\nsee the log": false,
		"atlantis apply\nthanks": true, "atlantis help\natlantis apply": true, "atlantis destroy": true,
	} {
		if got := (forge.Accounts{}).Addresses(forge.GitHub, "", comment); got != want {
			t.Errorf("%q: got %t", comment, got)
		}
	}
}
