package archive

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/lockcluster/lockcluster/agent/internal/workdir"
)

// Restore replaces a pull request's files with those of a stored archive, and adds missing providers
// to the plugin cache. The old files stay until the new ones are unpacked and verified. Like the files
// that Atlantis writes, the restored ones are not synced to disk.
func (s *Store) Restore(ctx context.Context, digest, repo string, number int) error {
	defer s.begin()()
	s.Has(digest) // so that Keep spares it and its providers
	p := workdir.Pull{Repo: repo, Number: number}
	err := s.repos.Trees().CheckPlace(p)
	if err == nil {
		err = asFull(s.restore(ctx, digest, p))
	}
	if err != nil {
		return fmt.Errorf("restore %s#%d: %w", repo, number, err)
	}
	return nil
}

func (s *Store) restore(ctx context.Context, digest string, p workdir.Pull) error {
	space := budget(s.limits.MaxArchive)
	u := unpacker{store: s, into: map[string]*os.Root{}, budget: &space}
	var stages []*stage
	for i, tree := range s.repos.Trees() {
		stage, err := newStage(tree, p.Dir())
		if err != nil {
			return err
		}
		defer stage.discard()
		stages, u.into[treeNames[i]] = append(stages, stage), stage.content
	}
	var m manifest
	err := s.readBlob(digest, func(r *tar.Reader) (err error) {
		switch m, err = readManifest(r); {
		case err != nil:
			return err
		case m.Repo != p.Repo || m.Number != p.Number:
			return ErrOtherPull
		case m.DataDir != s.dataDir || m.PlanDir != s.planDir:
			return fmt.Errorf("%w (%.200q, %.200q): use the same --data-dir and --share-plan-dir on all replicas", ErrOtherPath, m.DataDir, m.PlanDir)
		}
		return u.unpack(ctx, r)
	})
	if err != nil {
		return err
	}
	names := make([][]string, len(stages))
	for i, stage := range stages {
		if names[i], err = s.stagedNames(p, stage, workdir.Trees{stages[0].root}); err != nil {
			return err
		}
	}
	space = budget(s.limits.MaxTotal)
	moved := map[string]string{}
	for dir, digest := range m.Providers {
		place, err := s.restoreProvider(ctx, dir, digest, &space)
		if err != nil {
			return fmt.Errorf("provider %s: %w", dir, err)
		}
		if place != dir {
			moved[s.inCache(dir)] = s.inCache(place)
		}
	}
	if err := s.repos.Trees().Remove(p); err != nil {
		return err
	}
	for i, stage := range stages {
		for _, name := range names[i] {
			if err := stage.tree.MkdirAll(p.Dir(), 0o700); err != nil {
				return err
			}
			if err := stage.tree.Rename(path.Join(stage.dir, p.Dir(), name), path.Join(p.Dir(), name)); err != nil {
				return err
			}
		}
	}
	return connectLinks(s.repos.Trees(), p, u.links, moved)
}

// stagedNames returns the top entries of a stage. It rejects those that would be, or lead to, the
// files of a repository whose name extends the pull request's directory.
func (s *Store) stagedNames(p workdir.Pull, stage *stage, staged workdir.Trees) ([]string, error) {
	entries, err := fs.ReadDir(stage.content.FS(), ".")
	if err != nil {
		return nil, err
	}
	var names []string
	for _, entry := range entries {
		name := entry.Name()
		for _, trees := range []workdir.Trees{s.repos.Trees(), staged} {
			owns, err := trees.Owns(p, name)
			if err != nil {
				return nil, err
			}
			if !owns || name == ".git" || entry.Type() == fs.ModeSymlink {
				return nil, fmt.Errorf("%w: %.200q is not a workspace of the pull request", ErrDamaged, name)
			}
		}
		names = append(names, name)
	}
	return names, nil
}

// readBlob passes a blob to read, and then verifies it. Damage takes precedence over read's error,
// which it may have caused.
func (s *Store) readBlob(digest string, read func(*tar.Reader) error) error {
	blob, err := s.Get(digest)
	if err != nil {
		return err
	}
	defer blob.Close()
	r := bufio.NewReaderSize(blob, bufferSize)
	err = read(tar.NewReader(r))
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if _, damage := io.Copy(io.Discard, r); damage != nil {
		return damage
	}
	return err
}

// stage is a temporary directory in a tree, so on the file system of its content's destination.
type stage struct {
	tree    *os.Root
	dir     string   // in tree
	root    *os.Root // dir
	content *os.Root // a directory below root
}

func newStage(tree *os.Root, content string) (*stage, error) {
	s := &stage{tree: tree, dir: workdir.Staging + "/" + rand.Text()}
	err := tree.MkdirAll(s.dir+"/"+content, 0o700)
	if err == nil {
		s.root, err = tree.OpenRoot(s.dir)
	}
	if err == nil {
		s.content, err = s.root.OpenRoot(content)
	}
	if err != nil {
		s.discard()
		return nil, err
	}
	return s, nil
}

func (s *stage) discard() {
	for _, root := range []*os.Root{s.content, s.root} {
		if root != nil {
			_ = root.Close()
		}
	}
	_ = s.tree.RemoveAll(s.dir) // Open tries again
}

// unpacker writes a tar stream to empty directories. Links may point anywhere, as in any clone, but
// os.Root follows none out of its directory, and nothing is overwritten.
type unpacker struct {
	store  *Store
	into   map[string]*os.Root // by top directory
	budget *budget
	sync   bool
	links  []*tar.Header // that it has written
}

func (u *unpacker) unpack(ctx context.Context, r *tar.Reader) error {
	buffer := make([]byte, bufferSize)
	for ctx.Err() == nil {
		h, err := r.Next()
		if err == io.EOF { //nolint:errorlint // only the bare EOF ends the stream
			return nil
		} else if err != nil {
			return asDamaged(err)
		}
		top, name, _ := strings.Cut(h.Name, "/")
		root := u.into[top]
		if root == nil || !filepath.IsLocal(name) || name != path.Clean(name) || h.Size < 0 {
			return fmt.Errorf("%w: invalid entry %.200q", ErrDamaged, h.Name)
		}
		if parent, err := root.Lstat(path.Dir(name)); err != nil || !parent.IsDir() {
			return fmt.Errorf("%w: %.200q is not in a directory", ErrDamaged, h.Name)
		}
		if err := u.budget.spend(h); err != nil {
			return err
		}
		switch h.Typeflag {
		case tar.TypeDir:
			if err = root.Mkdir(name, 0o700); err == nil {
				err = root.Chmod(name, h.FileInfo().Mode().Perm()|0o700) // stays writable, so that it can be deleted
			}
		case tar.TypeSymlink:
			err = root.Symlink(h.Linkname, name)
			u.links = append(u.links, h)
		case tar.TypeReg:
			err = u.writeFile(root, name, h, contextReader{ctx, r}, buffer)
		default:
			err = fmt.Errorf("%w: %.200q has an unsupported type", ErrDamaged, h.Name)
		}
		if errors.Is(err, syscall.EEXIST) || errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("%w: %w", ErrDamaged, err)
		} else if err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (u *unpacker) writeFile(root *os.Root, name string, h *tar.Header, content io.Reader, buffer []byte) error {
	if holdsURLs(name) {
		text, err := readGitFile(name, content)
		if err == nil {
			text, err = u.store.insertCredentials(text)
		}
		if err != nil {
			return err
		}
		*u.budget -= budget(max(0, int64(len(text))-h.Size))
		content = strings.NewReader(text)
	}
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	// Hiding the file's ReadFrom avoids a new buffer for each file.
	_, err = io.CopyBuffer(struct{ io.Writer }{f}, content, buffer)
	if err == nil && u.sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Chmod(h.FileInfo().Mode().Perm()), f.Close(), root.Chtimes(name, h.ModTime, h.ModTime))
}
