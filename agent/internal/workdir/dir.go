package workdir

import (
	"errors"
	"io/fs"
	"os"
	"sync"
)

// Dir is a directory that a clean-up job may delete or replace at any time, after which an [os.Root] would show it as
// empty for ever. It is safe for concurrent use.
type Dir struct {
	path string

	mu   sync.Mutex // guards root
	root *os.Root
}

// OpenDir creates and opens a directory.
func OpenDir(path string) (*Dir, error) {
	root, err := createRoot(path)
	if err != nil {
		return nil, err
	}
	return &Dir{path: path, root: root}, nil
}

func createRoot(path string) (*os.Root, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	return os.OpenRoot(path)
}

// Name returns the directory's path.
func (d *Dir) Name() string { return d.path }

// Root returns the directory that is at the path now, and creates it if there is none. If one is there that cannot be
// opened, all operations on the result fail.
func (d *Dir) Root() *os.Root {
	d.mu.Lock()
	defer d.mu.Unlock()
	opened, _ := d.root.Stat(".")
	current, statErr := os.Stat(d.path)
	if os.SameFile(opened, current) {
		return d.root
	}
	root, err := createRoot(d.path)
	if err == nil || !errors.Is(statErr, fs.ErrNotExist) {
		_ = d.root.Close()
	}
	if err == nil {
		d.root = root
	}
	return d.root
}

// Close closes the directory. It must not be used afterwards.
func (d *Dir) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.root.Close()
}

// Repos holds the directories of [Trees].
type Repos []*Dir

// Trees returns the current trees, for one operation.
func (r Repos) Trees() (trees Trees) {
	for _, dir := range r {
		trees = append(trees, dir.Root())
	}
	return trees
}

// Close closes the directories.
func (r Repos) Close() error {
	var errs []error
	for _, dir := range r {
		errs = append(errs, dir.Close())
	}
	return errors.Join(errs...)
}
