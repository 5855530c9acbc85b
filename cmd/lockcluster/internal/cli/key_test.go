package cli

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster"
)

// The text of a key is taken apart as Atlantis put it together; where the text
// is ambiguous the flags decide.
func TestKey(t *testing.T) {
	for _, c := range []struct {
		text  string
		flags []string
		want  lockcluster.Key
	}{
		{"acme/infra/./default/", nil, lockcluster.Key{Repo: "acme/infra", Path: ".", Workspace: "default"}},
		{"acme/infra/./default", nil, lockcluster.Key{Repo: "acme/infra", Path: ".", Workspace: "default"}},
		{"acme/infra/a/b/c/prod/net", nil, lockcluster.Key{Repo: "acme/infra", Path: "a/b/c", Workspace: "prod", Project: "net"}},
		{"g/s/infra/a/prod/net", []string{"--repo", "g/s/infra"}, lockcluster.Key{Repo: "g/s/infra", Path: "a", Workspace: "prod", Project: "net"}},
		{"g/s/infra/a/prod", []string{"--repo", "g/s/infra"}, lockcluster.Key{Repo: "g/s/infra", Path: "a", Workspace: "prod"}},
		{"a/b/c/d/p/q", []string{"--repo", "a/b", "--path", "c", "--workspace", "d", "--project", "p/q"}, lockcluster.Key{Repo: "a/b", Path: "c", Workspace: "d", Project: "p/q"}},
		{"a/b/c/d", []string{"--repo", "a/b", "--path", "c", "--workspace", "d"}, lockcluster.Key{Repo: "a/b", Path: "c", Workspace: "d"}},
		{"a/b/c/d/", []string{"-n", "db3"}, lockcluster.Key{Namespace: "db3", Repo: "a/b", Path: "c", Workspace: "d"}},
	} {
		var k keyFlags
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		k.add(fs)
		if err := fs.Parse(c.flags); err != nil {
			t.Fatal(err)
		}
		if c.want.Namespace == "" {
			c.want.Namespace = "default"
		}
		if got, err := k.parse(c.text); err != nil || got != c.want {
			t.Errorf("%s %v: got %+v, %v; want %+v", c.text, c.flags, got, err, c.want)
		}
	}
}

// Whoever writes a key that can be read in two ways is told how it is read.
func TestReadingOfKey(t *testing.T) {
	for text, told := range map[string]bool{
		"acme/infra/./default/": false, "acme/infra/./default": false, "acme/infra/prod/default/": false, "acme/infra/envs/prod": true, "acme/infra/a/b/default/": true,
	} {
		k := keyFlags{namespace: lockcluster.DefaultNamespace, set: func(string) bool { return false }}
		if key, err := k.parse(text); err != nil || k.reading(text, key) != "" != told {
			t.Errorf("%s: told how it is read: %t, %v", text, !told, err)
		}
	}
}

// A path that Atlantis writes in another way would be another lock: it is refused, and so is a repository without a name.
func TestKeyWithAnUncleanPath(t *testing.T) {
	for _, text := range []string{"acme//./default/", "/infra/./default/", "acme/infra//./default/", "acme/infra/p/../x/default/", "acme/infra/../default/", "acme/infra/a//b/default/"} {
		k := keyFlags{namespace: lockcluster.DefaultNamespace, set: func(string) bool { return false }}
		if key, err := k.parse(text); err == nil || !strings.Contains(err.Error(), "path") {
			t.Errorf("%s: got %+v, %v", text, key, err)
		}
	}
}

// A name that means a Redis database is its namespace, or is rejected.
func TestNamespaceOfRedisDatabase(t *testing.T) {
	for text, ok := range map[string]bool{"db3": true, "default": true, "dbase": true, "db0": false, "db03": false, "DB3": false, "a b": false} {
		var k keyFlags
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		k.add(fs)
		if err := fs.Parse([]string{"-n", text}); (err == nil) != ok {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// The root of a repository whose name has three parts, as in Azure DevOps, needs --repo, and the refusal says so.
func TestKeyOfALongerRepository(t *testing.T) {
	k := keyFlags{namespace: lockcluster.DefaultNamespace, set: func(string) bool { return false }}
	if _, err := k.parse("org/project/repo/./default/"); err == nil || !strings.Contains(err.Error(), "if the repository is org/project/repo, say so with --repo") {
		t.Errorf("got %v", err)
	}
}
