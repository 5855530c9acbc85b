package cli

import (
	"fmt"
	"path"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster"
)

// redisPrefix is before a lock's key on the Redis server, and only there.
const redisPrefix = "pr/"

// keyFlags are the parts of a lock key that its text may leave open.
type keyFlags struct {
	namespace, repo, path, workspace, project string
	set                                       func(name string) bool
}

func (k *keyFlags) add(fs *pflag.FlagSet) {
	addNamespace(fs, &k.namespace)
	fs.StringVar(&k.repo, "repo", "", "full name of the repository, where it is not owner/name")
	fs.StringVar(&k.path, "path", "", "directory in the repository, . for its root")
	fs.StringVar(&k.workspace, "workspace", "", "Terraform workspace")
	fs.StringVar(&k.project, "project", "", "Atlantis project name")
	k.set = fs.Changed
}

func addNamespace(fs *pflag.FlagSet, namespace *string) {
	*namespace = lockcluster.DefaultNamespace
	fs.VarP((*namespaceFlagValue)(namespace), "namespace", "n", "namespace: default is Redis database 0, dbN database N")
}

// namespaceFlagValue is a namespace that was given.
type namespaceFlagValue string

// String implements [pflag.Value].
func (v *namespaceFlagValue) String() string { return string(*v) }

// Type implements [pflag.Value].
func (*namespaceFlagValue) Type() string { return "string" }

// Set implements [pflag.Value]. It rejects a name that means a Redis database and is not its namespace's:
// no Atlantis would see locks there.
func (v *namespaceFlagValue) Set(text string) error {
	if number, ok := strings.CutPrefix(strings.ToLower(text), "db"); ok {
		if db, err := strconv.Atoi(number); err == nil && lockcluster.NamespaceOfDatabase(db) != text {
			return fmt.Errorf("the namespace of Redis database %d is %s", db, lockcluster.NamespaceOfDatabase(db))
		}
	}
	*v = namespaceFlagValue(text)
	return lockcluster.ValidateNamespace(text)
}

// parse splits the text of a key, "repo/path/workspace/project", where the
// project may be empty or missing. The text alone does not say where the
// repository ends: it is owner/name unless --repo says otherwise.
func (k *keyFlags) parse(text string) (lockcluster.Key, error) {
	key := lockcluster.Key{Namespace: k.namespace, Repo: k.repo, Path: k.path, Workspace: k.workspace, Project: k.project}
	if k.set("path") || k.set("workspace") || k.set("project") {
		return k.fromFlags(key, text)
	}
	if key.Repo == "" {
		if rest, ok := strings.CutPrefix(text, redisPrefix); ok {
			return key, usagef("key %q begins with %q, which only Redis keys do: write %q (or give --repo, if that is its owner's name)", text, redisPrefix, rest)
		}
		parts := strings.SplitN(text, "/", 3)
		if len(parts) < 3 || parts[0] == "" || parts[1] == "" {
			return key, badKey(text)
		}
		key.Repo = parts[0] + "/" + parts[1]
	}
	rest, ok := strings.CutPrefix(text, key.Repo+"/")
	if !ok {
		return key, usagef("key %q does not begin with the repository %q", text, key.Repo)
	}
	parts := strings.Split(rest, "/")
	switch n := len(parts); {
	case n < 2:
		return key, badKey(text)
	case n == 2: // the form of Atlantis before v0.40.0, without a project
		key.Path, key.Workspace = parts[0], parts[1]
	default:
		key.Path, key.Workspace, key.Project = strings.Join(parts[:n-2], "/"), parts[n-2], parts[n-1]
	}
	if err := checkParts(key); err != nil {
		if k.repo == "" && strings.HasSuffix(key.Path, "/.") { // the root of a repository with a longer name
			return key, usagef("key %q: %w; if the repository is %s, say so with --repo", text, err, path.Join(key.Repo, key.Path))
		}
		return key, usagef("key %q: %w", text, err)
	}
	return key, nil
}

// parseNew is parse for a lock that is about to be taken.
func (k *keyFlags) parseNew(text string) (lockcluster.Key, error) {
	key, err := k.parse(text)
	if first, _, _ := strings.Cut(key.Repo, "/"); err == nil && (first == "." || first == "..") {
		err = usagef("key %q is a file path: a key begins with its repository, for example acme/infra/./default/", text)
	}
	return key, err
}

// reading says how an ambiguous text was taken apart; empty if there is only
// one way, or the flags say it.
func (k *keyFlags) reading(text string, key lockcluster.Key) string {
	segments := 0
	for part := range strings.SplitSeq(text, "/") {
		if part != "" {
			segments++
		}
	}
	short := key.Path != "." && text == key.OldText() // it may be a path without a workspace
	if segments <= 4 && !short || k.set("repo") || k.set("path") {
		return ""
	}
	return fmt.Sprintf("KEY is read as repository %q, path %q, workspace %q, project %q; if that is wrong, give --repo, or all of --repo, --path, --workspace and --project",
		key.Repo, key.Path, key.Workspace, key.Project)
}

// fromFlags takes the parts from the flags; the text must agree.
func (k *keyFlags) fromFlags(key lockcluster.Key, text string) (lockcluster.Key, error) {
	if key.Repo == "" || key.Path == "" || key.Workspace == "" {
		return key, usagef("to give the parts of a key give --repo, --path and --workspace (and --project if it has a name)")
	}
	if err := checkParts(key); err != nil {
		return key, usagef("key %q: %w", text, err)
	}
	if text != key.Text() && text != key.OldText() {
		return key, usagef("key %q is not what its parts make: %q", text, key.Text())
	}
	return key, nil
}

// checkParts refuses what is no key, and a path that Atlantis would write in another way:
// its lock would be another one.
func checkParts(key lockcluster.Key) error {
	if err := key.Validate(); err != nil {
		return err
	}
	if clean := path.Clean(key.Path); clean != key.Path || strings.HasPrefix(clean, "..") || clean == "/" {
		return fmt.Errorf("the path %q is not written as Atlantis does; want for example \".\" or \"env/prod\"", key.Path)
	}
	return nil
}

func badKey(text string) error {
	return usagef("key %q: want repo/path/workspace/project, for example acme/infra/./default/ (the path of the root is \".\", the project may be empty)", text)
}
