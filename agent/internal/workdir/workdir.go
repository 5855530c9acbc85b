// Package workdir finds a pull request's files in Atlantis's directories.
//
// Atlantis clones into DATA/repos/REPO/NUMBER/WORKSPACE, and with --share-plan-dir writes plans to
// the same path there. REPO may have any number of segments, so repos/a/b/1 is both pull request 1
// of a/b and the repository a/b/1. The clones, which have a .git, show whose an entry is.
package workdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Staging is a directory in each tree for files that are not yet in place. No repository has this name.
const Staging = ".lockcluster"

// Pull names a pull request.
type Pull struct {
	Repo   string
	Number int
}

// Dir returns the pull request's directory below "repos".
func (p Pull) Dir() string { return p.Repo + "/" + strconv.Itoa(p.Number) }

// Check returns an error unless the pull request maps to a directory of its own.
func (p Pull) Check() error {
	segments := strings.Split(p.Repo, "/")
	reserved := segments[0] == Staging || slices.Contains(segments, ".git")
	if p.Number <= 0 || len(segments) < 2 || reserved || !fs.ValidPath(p.Repo) || strings.ContainsRune(p.Repo, 0) {
		return fmt.Errorf("invalid pull request %q number %d: expected OWNER/REPO and a positive number", p.Repo, p.Number)
	}
	return nil
}

// ErrInsideClone reports a pull request whose directory would be inside another one's clone.
var ErrInsideClone = errors.New("the directory is inside another pull request's clone")

// Trees holds the "repos" directories: that of the clones first, then that of the plans if they
// are kept apart. No path leads out of them.
type Trees []*os.Root

// Open creates and opens the trees. planDir may be empty.
func Open(dataDir, planDir string) (Repos, error) {
	var trees Repos
	var first fs.FileInfo
	for _, dir := range []string{dataDir, planDir} {
		if dir == "" {
			continue
		}
		dir = filepath.Join(dir, "repos")
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, errors.Join(err, trees.Close())
		}
		info, err := os.Stat(dir)
		if err != nil {
			return nil, errors.Join(err, trees.Close())
		}
		if os.SameFile(first, info) {
			continue
		}
		root, err := OpenDir(dir)
		if err != nil {
			return nil, errors.Join(err, trees.Close())
		}
		first, trees = info, append(trees, root)
	}
	if len(trees) == 0 {
		return nil, errors.New("no data directory")
	}
	return trees, nil
}

// IsClone reports whether a directory below "repos" is a clone.
func (t Trees) IsClone(dir string) bool {
	_, err := t[0].Lstat(dir + "/.git")
	return err == nil
}

// CheckPlace returns an error if the pull request is invalid, or [ErrInsideClone].
func (t Trees) CheckPlace(p Pull) error {
	if err := p.Check(); err != nil {
		return err
	}
	for dir := p.Dir(); dir != "."; dir = path.Dir(dir) {
		if t.IsClone(dir) {
			return ErrInsideClone
		}
	}
	return nil
}

// Owns reports whether a name in the pull request's directory is its own, in every tree. It is not
// if it leads to clones of another repository.
func (t Trees) Owns(p Pull, name string) (bool, error) {
	name = p.Dir() + "/" + name
	if info, err := t[0].Lstat(name); err != nil || !info.IsDir() {
		return true, ignoreMissing(err)
	}
	below, err := t.pullsBelow(name)
	return !slices.ContainsFunc(below, func(other Pull) bool { return other != p }), err
}

// Entries returns the names in the pull request's directory in one tree that it owns, sorted.
func (t Trees) Entries(tree *os.Root, p Pull) ([]string, error) {
	if err := t.CheckPlace(p); err != nil {
		return nil, err
	}
	entries, err := fs.ReadDir(tree.FS(), p.Dir())
	if err != nil {
		return nil, ignoreMissing(err)
	}
	var names []string
	for _, entry := range entries {
		owns, err := t.Owns(p, entry.Name())
		if err != nil {
			return nil, err
		}
		if owns {
			names = append(names, entry.Name())
		}
	}
	return names, nil
}

// Remove deletes the pull request's files, durably.
func (t Trees) Remove(p Pull) error {
	// Plans go first: Atlantis would apply them in a new clone.
	for _, tree := range slices.Backward(t) {
		names, err := t.Entries(tree, p)
		if errors.Is(err, ErrInsideClone) {
			return nil
		} else if err != nil {
			return err
		}
		for _, name := range names {
			if err := RemoveAll(tree, p.Dir()+"/"+name); err != nil {
				return err
			}
		}
		if len(names) > 0 {
			if err := Sync(tree, p.Dir()); err != nil {
				return err
			}
		}
		if err := tree.Remove(p.Dir()); ignoreMissing(err) != nil && !errors.Is(err, syscall.ENOTEMPTY) {
			return err
		}
	}
	return nil
}

// Pulls returns the pull request of each clone.
func (t Trees) Pulls() ([]Pull, error) { return t.pullsBelow(".") }

func (t Trees) pullsBelow(dir string) ([]Pull, error) {
	var pulls []Pull
	err := fs.WalkDir(t[0].FS(), dir, func(name string, entry fs.DirEntry, err error) error {
		if name == Staging {
			return fs.SkipDir
		}
		if err != nil || !entry.IsDir() || name == "." || !t.IsClone(name) {
			return ignoreMissing(err)
		}
		parent := path.Dir(name)
		number, _ := strconv.Atoi(path.Base(parent))
		if p := (Pull{path.Dir(parent), number}); p.Check() == nil && p.Dir() == parent {
			pulls = append(pulls, p)
		}
		return fs.SkipDir
	})
	return pulls, err
}

// RemoveAll is [os.Root.RemoveAll] that also deletes read-only directories, such as a module cache.
func RemoveAll(root *os.Root, name string) error {
	if err := root.RemoveAll(name); !errors.Is(err, fs.ErrPermission) {
		return err
	}
	_ = fs.WalkDir(root.FS(), name, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			_ = root.Chmod(name, 0o700)
		}
		return nil
	})
	return root.RemoveAll(name)
}

// Sync flushes a file or directory to disk.
func Sync(root *os.Root, name string) error {
	f, err := root.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
