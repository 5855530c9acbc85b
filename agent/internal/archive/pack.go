package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/workdir"
)

// Pack stores a pull request's clones and plans, without the credentials in git's URLs, and returns
// the archive's digest. Unchanged files give the same digest. It returns [ErrFull] if the archive
// or one of its providers exceeds a limit.
func (s *Store) Pack(ctx context.Context, repo string, number int) (digest string, err error) {
	defer s.begin()()
	digest, err = s.pack(ctx, workdir.Pull{Repo: repo, Number: number}, sink{s.Has, s.write})
	if err != nil {
		return "", fmt.Errorf("archive %s#%d: %w", repo, number, err)
	}
	return digest, nil
}

// sink receives blobs. Its functions are those of a [Store].
type sink struct {
	has   func(digest string) bool
	write func(ctx context.Context, want string, produce func(io.Writer) error) (digest string, err error)
}

// hashOnly computes digests and stores nothing.
var hashOnly = sink{
	has: func(string) bool { return true },
	write: func(_ context.Context, _ string, produce func(io.Writer) error) (string, error) {
		sum := sha256.New()
		err := produce(sum)
		return hex.EncodeToString(sum.Sum(nil)), err
	},
}

func (s *Store) pack(ctx context.Context, p workdir.Pull, to sink) (digest string, err error) {
	providers, links, err := s.survey(ctx, p, to)
	if err != nil {
		return "", err
	}
	m := manifest{Version: formatVersion, Repo: p.Repo, Number: p.Number, DataDir: s.dataDir, PlanDir: s.planDir, Providers: providers}
	return to.write(ctx, "", func(w io.Writer) error {
		t := s.newPacker(ctx, w)
		if err := m.write(t.Writer); err != nil {
			return err
		}
		err := s.walkPull(ctx, p, func(f file, name string) error {
			f.link = cmp.Or(links[name], f.link)
			return t.add(f, name)
		})
		if err != nil {
			return err
		}
		return t.Close()
	})
}

// file is a directory, regular file or symbolic link.
type file struct {
	root *os.Root
	path string // in root
	mode fs.FileMode
	size int64
	time time.Time
	link
}

// walkPull visits the pull request's files, each with its name in the archive.
func (s *Store) walkPull(ctx context.Context, p workdir.Pull, visit func(f file, name string) error) error {
	for i, tree := range s.repos.Trees() {
		names, err := s.repos.Trees().Entries(tree, p)
		if err != nil {
			return err
		}
		for _, name := range names {
			err := walk(ctx, tree, p.Dir()+"/"+name, func(f file) error {
				return visit(f, treeNames[i]+strings.TrimPrefix(f.path, p.Dir()))
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// walk visits a file and everything below it in lexical order. It follows no links, and skips
// sockets, pipes and devices. Unlike fs.WalkDir, it accepts names that are not UTF-8.
func walk(ctx context.Context, root *os.Root, name string, visit func(file) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	info, err := root.Lstat(name)
	if err != nil {
		return err
	}
	f := file{root: root, path: name, mode: info.Mode(), size: info.Size(), time: info.ModTime()}
	switch f.mode.Type() {
	case 0, fs.ModeDir:
	case fs.ModeSymlink:
		if f.target, err = root.Readlink(name); err != nil {
			return err
		}
	default:
		return nil
	}
	if err := visit(f); err != nil || !f.mode.IsDir() {
		return err
	}
	dir, err := f.open()
	if err != nil {
		return err
	}
	names, err := dir.Readdirnames(0)
	_ = dir.Close()
	if err != nil {
		return err
	}
	slices.Sort(names)
	for _, child := range names {
		if err := walk(ctx, root, path.Join(name, child), visit); err != nil {
			return err
		}
	}
	return nil
}

// open does not block, even if the file has just been replaced by a pipe.
func (f file) open() (*os.File, error) {
	return f.root.OpenFile(f.path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

// budget is the space that unpacked files may still take, in bytes.
type budget int64

func (b *budget) spend(h *tar.Header) error {
	const perFile = 4096
	if h.Size > int64(*b)-perFile {
		return fmt.Errorf("%w: the unpacked files exceed the size limit", ErrFull)
	}
	*b -= budget(h.Size + perFile)
	return nil
}

// packer writes files to a tar stream. It has the budget of Restore, so as to write nothing that
// Restore would refuse.
type packer struct {
	*tar.Writer
	ctx    context.Context
	budget budget
	buffer []byte
}

func (s *Store) newPacker(ctx context.Context, w io.Writer) *packer {
	return &packer{tar.NewWriter(w), ctx, budget(s.limits.MaxArchive), make([]byte, bufferSize)}
}

func (t *packer) add(f file, name string) error {
	h := &tar.Header{Name: name, Mode: int64(f.mode.Perm())}
	var content io.Reader = strings.NewReader("")
	switch f.mode.Type() {
	case fs.ModeDir:
		h.Typeflag = tar.TypeDir
	case fs.ModeSymlink:
		h.Typeflag, h.Linkname = tar.TypeSymlink, f.target
		if f.reach != carried {
			h.PAXRecords = map[string]string{reachRecord: string(f.reach)}
		}
	default:
		opened, err := f.open()
		if err != nil {
			return err
		}
		defer opened.Close()
		h.Typeflag, h.Size, h.ModTime, content = tar.TypeReg, f.size, f.time.Truncate(time.Second), opened
		if holdsURLs(name) {
			text, err := readGitFile(name, opened)
			if err != nil {
				return err
			}
			text = removeCredentials(name, text)
			h.Size, content = int64(len(text)), strings.NewReader(text)
		}
	}
	if err := t.budget.spend(h); err != nil {
		return err
	}
	if err := t.WriteHeader(h); err != nil {
		return err
	}
	n, err := io.CopyBuffer(t.Writer, contextReader{t.ctx, content}, t.buffer)
	if err == nil && n != h.Size {
		err = fmt.Errorf("%s changed while it was read", f.path)
	}
	return err
}

// contextReader fails once its context is done.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
