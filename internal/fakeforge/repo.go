package fakeforge

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	baseBranch   = "main"
	branchPrefix = "change-" // before a pull request's number
	gitTimeout   = time.Minute
)

// Files maps paths in a repository to their contents.
type Files map[string]string

// Repo is a git repository with the base branch "main".
type Repo struct {
	Name string // OWNER/REPO

	forge *Forge
	id    int     // GitLab's project id
	dir   string  // the work tree; clients clone its .git
	pulls []*Pull // by number - 1

	statuses []CommitStatus // oldest first
}

// CreateRepo creates the repository OWNER/REPO with one commit.
func (f *Forge) CreateRepo(name string, files Files) (*Repo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if strings.Count(name, "/") != 1 || !filepath.IsLocal(name) || f.repos[name] != nil {
		return nil, fmt.Errorf("create repository %q: the name must be an unused OWNER/REPO", name)
	}
	r := &Repo{Name: name, forge: f, id: len(f.repos) + 1, dir: filepath.Join(f.dir, "repos", name+".git")}
	if err := os.MkdirAll(r.dir, 0o755); err != nil {
		return nil, err
	}
	if _, err := r.git("init", "--initial-branch", baseBranch); err != nil {
		return nil, err
	}
	if _, err := r.commit(files); err != nil {
		return nil, err
	}
	f.repos[name] = r
	return r, nil
}

func (r *Repo) owner() string { return filepath.Dir(r.Name) }
func (r *Repo) slug() string  { return filepath.Base(r.Name) }

// has reports whether a commit belongs to one of the pull requests.
func (r *Repo) has(commit string) bool {
	return slices.ContainsFunc(r.pulls, func(p *Pull) bool { return slices.Contains(p.commits, commit) })
}

// commit commits files to the branch that is checked out, and returns the commit's hash.
func (r *Repo) commit(files Files) (string, error) {
	for path, content := range files {
		if !filepath.IsLocal(path) {
			return "", fmt.Errorf("commit %q: the path is outside the repository", path)
		}
		if err := writeFile(filepath.Join(r.dir, path), content); err != nil {
			return "", err
		}
	}
	if _, err := r.git("add", "--all"); err != nil {
		return "", err
	}
	if _, err := r.git("commit", "--allow-empty", "--message", "change"); err != nil {
		return "", err
	}
	return r.git("rev-parse", "HEAD")
}

// gitEnv isolates git from the configuration of the user and the system.
var gitEnv = []string{
	"GIT_CONFIG_NOSYSTEM=1", "GIT_CONFIG_GLOBAL=" + os.DevNull,
	"GIT_AUTHOR_NAME=" + Author, "GIT_AUTHOR_EMAIL=developer@example.com",
	"GIT_COMMITTER_NAME=" + Author, "GIT_COMMITTER_EMAIL=developer@example.com",
}

// git runs git in the work tree and returns its output.
func (r *Repo) git(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), gitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, r.forge.git, append([]string{"-c", "maintenance.auto=false"}, args...)...)
	cmd.Dir, cmd.Env = r.dir, append([]string{"PATH=" + os.Getenv("PATH")}, gitEnv...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), nil
}
