package child

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/lockcluster/lockcluster/agent/internal/workdir"
)

// ownFolder holds the agent's files in the data directory and in the plan directory.
const ownFolder = "lockcluster"

// Pull names a pull request.
type Pull = workdir.Pull

// folder is the data directory or the plan directory.
type folder struct {
	path string
	own  *workdir.Dir // its ownFolder
	id   string
}

// Disk is Atlantis's data directory and plan directory, locked for one agent. It is safe for
// concurrent use.
type Disk struct {
	log     *slog.Logger
	merge   bool
	repos   workdir.Repos
	folders []folder // the data directory first
	locks   []*os.File
	writing sync.Mutex // guards the temporary file of write
}

// OpenDisk creates and locks the directories. It waits a few seconds for another agent to exit, and
// up to a minute for the processes that an earlier Atlantis left behind.
func OpenDisk(ctx context.Context, s Settings, log *slog.Logger) (*Disk, error) {
	repos, err := workdir.Open(s.DataDir, s.PlanDir)
	if err != nil {
		return nil, fmt.Errorf("open Atlantis's directories: %w", err)
	}
	d := &Disk{log: log, merge: s.MergeCheckout, repos: repos}
	for _, dir := range []string{s.DataDir, s.PlanDir}[:len(repos)] {
		if err := d.openFolder(ctx, dir); err != nil {
			return nil, errors.Join(err, d.Close())
		}
	}
	work, err := d.lockWork(ctx)
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	closeAll(work)
	return d, nil
}

func (d *Disk) openFolder(ctx context.Context, dir string) error {
	if err := os.MkdirAll(filepath.Join(dir, ownFolder, "marks"), 0o700); err != nil {
		return err
	}
	own, err := workdir.OpenDir(filepath.Join(dir, ownFolder))
	if err != nil {
		return err
	}
	d.folders = append(d.folders, folder{path: dir, own: own})
	f := &d.folders[len(d.folders)-1]
	lock, err := agentLock.acquire(ctx, *f, func() { d.log.Info("waiting for another agent to release the directory", "dir", dir) })
	if err != nil {
		return err
	}
	d.locks = append(d.locks, lock)
	id, err := own.Root().ReadFile("id")
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(id) == 0 {
		id = []byte(rand.Text())
		err = d.write(own.Root(), "id", id)
	}
	if err != nil {
		return fmt.Errorf("identify %s: %w", dir, err)
	}
	f.id = string(id)
	return nil
}

// lockWork waits until no process of an earlier Atlantis is left, and returns the locked files.
func (d *Disk) lockWork(ctx context.Context) ([]*os.File, error) {
	var files []*os.File
	for _, dir := range d.folders {
		f, err := workLock.acquire(ctx, dir, func() { d.log.Warn("waiting for processes of an earlier Atlantis to exit", "dir", dir.path) })
		if err != nil {
			closeAll(files)
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// write replaces a file atomically and durably.
func (d *Disk) write(root *os.Root, name string, data []byte) error {
	d.writing.Lock()
	defer d.writing.Unlock()
	const temporary = "write.tmp"
	if err := root.WriteFile(temporary, data, 0o600); err != nil {
		return err
	}
	if err := workdir.Sync(root, temporary); err != nil {
		return err
	}
	if err := root.Rename(temporary, name); err != nil {
		return err
	}
	return workdir.Sync(root, path.Dir(name))
}

// IDs returns the random ID stored in each directory, in the file lockcluster/id. Equal IDs on two
// live replicas reveal a shared volume whose file locks are local to each host, or a copied one.
func (d *Disk) IDs() []string {
	var ids []string
	for _, f := range d.folders {
		ids = append(ids, f.id)
	}
	return ids
}

// note is the content of a mark's file.
type note struct {
	Pull Pull
	Mark string
}

func markFile(p Pull) string { return fmt.Sprintf("marks/%x", sha256.Sum256([]byte(p.Dir()))) }

// Mark durably stores a short note about a pull request.
func (d *Disk) Mark(repo string, number int, mark string) error {
	p := Pull{Repo: repo, Number: number}
	if err := p.Check(); err != nil {
		return err
	}
	data, err := json.Marshal(note{p, mark})
	if err != nil {
		return err
	}
	own := d.folders[0].own.Root()
	if err := own.MkdirAll("marks", 0o700); err != nil { // a clean-up job may have deleted it
		return err
	}
	return d.write(own, markFile(p), data)
}

// Cloned reports whether a pull request has a clone, or may have one that cannot be listed.
func (d *Disk) Cloned(repo string, number int) bool {
	p, trees := Pull{Repo: repo, Number: number}, d.repos.Trees()
	names, err := trees.Entries(trees[0], p)
	return err != nil || slices.ContainsFunc(names, func(name string) bool { return trees.IsClone(p.Dir() + "/" + name) })
}

// Marked returns a pull request's note, or "" if it has none or it is unreadable.
func (d *Disk) Marked(repo string, number int) string {
	return d.readNote(markFile(Pull{Repo: repo, Number: number})).Mark
}

func (d *Disk) readNote(name string) note {
	var n note
	if data, err := d.folders[0].own.Root().ReadFile(name); err != nil || json.Unmarshal(data, &n) != nil {
		return note{}
	}
	return n
}

// Remove deletes a pull request's mark, plans and clones. The mark goes first, so that it never
// describes what an interrupted removal leaves.
func (d *Disk) Remove(repo string, number int) error {
	p, own := Pull{Repo: repo, Number: number}, d.folders[0].own.Root()
	err := own.Remove(markFile(p))
	if err == nil {
		err = workdir.Sync(own, "marks")
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = d.repos.Trees().Remove(p)
	}
	if err != nil {
		return fmt.Errorf("delete the files of %s#%d: %w", repo, number, err)
	}
	return nil
}

// Pulls returns the pull requests that have a clone or a mark, sorted.
func (d *Disk) Pulls() ([]Pull, error) {
	pulls, err := d.repos.Trees().Pulls()
	if err != nil {
		return nil, fmt.Errorf("list clones: %w", err)
	}
	marks, err := fs.ReadDir(d.folders[0].own.Root().FS(), "marks")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list marks: %w", err)
	}
	for _, entry := range marks {
		if n := d.readNote("marks/" + entry.Name()); n.Pull.Check() == nil {
			pulls = append(pulls, n.Pull)
		}
	}
	slices.SortFunc(pulls, func(a, b Pull) int { return cmp.Or(strings.Compare(a.Repo, b.Repo), a.Number-b.Number) })
	return slices.Compact(pulls), nil
}

// HasBoltDB reports whether the data directory holds Atlantis's own lock database.
func (d *Disk) HasBoltDB() bool {
	_, err := os.Stat(filepath.Join(d.folders[0].path, "atlantis.db"))
	return err == nil
}

// Close releases the directories.
func (d *Disk) Close() error {
	closeAll(d.locks)
	errs := []error{d.repos.Close()}
	for _, f := range d.folders {
		errs = append(errs, f.own.Close())
	}
	return errors.Join(errs...)
}
