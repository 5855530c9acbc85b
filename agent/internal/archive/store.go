// Package archive packs a pull request's clones and plans, stores them by digest, and restores them
// on another replica.
//
// Every blob is an uncompressed tar file, named by its SHA-256 in hex. An archive starts with a
// manifest and holds one pull request. Each provider that it links to in the plugin cache is a blob
// of its own, which archives share.
package archive

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/space"
	"github.com/lockcluster/lockcluster/agent/internal/workdir"
)

const (
	grace      = time.Minute // Keep spares blobs that were stored or looked up this recently
	bufferSize = 256 << 10
)

// Errors of a [Store]. A missing blob matches [fs.ErrNotExist].
var (
	ErrFull      = errors.New("no space for the archive")
	ErrDamaged   = errors.New("damaged archive")
	ErrOtherPull = errors.New("the archive is of another pull request")
	ErrOtherPath = errors.New("the archive was made with another data or plan directory")
)

var validDigest = regexp.MustCompile(`^[0-9a-f]{64}$`).MatchString

// Limits bound a store, in bytes.
type Limits struct {
	// MaxArchive bounds each blob, so each provider too. Unpacked, every file counts 4 KiB more than its size.
	MaxArchive int64
	// MaxTotal bounds all blobs together, including those that are being written.
	MaxTotal int64
}

// Option configures a store.
type Option func(*Store)

// WithCredentials sets the source of the escaped USER:TOKEN that Restore puts into git's remote
// URLs at a host; "" leaves them without. With merge checkout, Atlantis fetches from these URLs
// before an apply that requires "undiverged", and refuses the apply if that fails.
func WithCredentials(lookup func(host string) (string, error)) Option {
	return func(s *Store) { s.credentials = lookup }
}

// Store holds blobs in DATA/lockcluster/archives. It is safe for concurrent use, except that
// nothing else may use a pull request's files during its Pack or Restore.
type Store struct {
	dataDir, planDir string
	limits           Limits
	credentials      func(host string) (string, error)
	root             *workdir.Dir // the store's folder
	cache            *workdir.Dir // Atlantis's plugin cache
	repos            workdir.Repos

	providing sync.Mutex          // serializes work on providers, and guards hashed
	hashed    map[string]hashedAt // by directory

	mu      sync.Mutex // guards what follows, and changes to the set of blobs
	used    int64
	pending int64               // the part of used that is being written
	running map[*time.Time]bool // when each running operation began
}

// Open opens the store and deletes what a crash has left. The directories are absolute, and locked
// by the caller; planDir is "" if plans are in dataDir.
func Open(dataDir, planDir string, l Limits, options ...Option) (*Store, error) {
	if l.MaxArchive <= 0 || l.MaxTotal <= 0 {
		return nil, errors.New("open the archive store: its size limits must be positive")
	}
	s := &Store{
		dataDir: filepath.Clean(dataDir), limits: l, credentials: func(string) (string, error) { return "", nil },
		hashed: map[string]hashedAt{}, running: map[*time.Time]bool{},
	}
	for _, option := range options {
		option(s)
	}
	if err := s.open(planDir); err != nil {
		return nil, errors.Join(fmt.Errorf("open the archive store: %w", err), s.Close())
	}
	return s, nil
}

func (s *Store) open(planDir string) (err error) {
	if s.repos, err = workdir.Open(s.dataDir, planDir); err != nil {
		return err
	}
	if len(s.repos) > 1 {
		s.planDir = filepath.Clean(planDir)
	}
	if s.root, err = workdir.OpenDir(filepath.Join(s.dataDir, "lockcluster", "archives")); err != nil {
		return err
	}
	if s.cache, err = workdir.OpenDir(filepath.Join(s.dataDir, "plugin-cache")); err != nil {
		return err
	}
	for _, root := range append(s.repos.Trees(), s.cache.Root()) {
		if err := workdir.RemoveAll(root, workdir.Staging); err != nil {
			return err
		}
	}
	entries, err := fs.ReadDir(s.root.Root().FS(), ".")
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if validDigest(entry.Name()) {
			s.used += s.size(entry.Name())
		} else if err := s.root.Root().RemoveAll(entry.Name()); err != nil {
			return err
		}
	}
	return nil
}

// Close releases the store's directories.
func (s *Store) Close() error {
	errs := []error{s.repos.Close()}
	for _, root := range []*workdir.Dir{s.root, s.cache} {
		if root != nil {
			errs = append(errs, root.Close())
		}
	}
	return errors.Join(errs...)
}

// Used returns the bytes that count toward [Limits.MaxTotal].
func (s *Store) Used() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

func (s *Store) size(digest string) int64 {
	info, err := s.root.Root().Stat(digest)
	if err != nil {
		return 0
	}
	return info.Size()
}

// Has reports whether a blob is stored. Keep then spares it for a minute, so that a sender may skip it.
func (s *Store) Has(digest string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	return validDigest(digest) && s.root.Root().Chtimes(digest, now, now) == nil
}

func (s *Store) openBlob(digest string) (*os.File, error) {
	if !validDigest(digest) {
		return nil, fmt.Errorf("invalid digest %.80q: %w", digest, fs.ErrNotExist)
	}
	return s.root.Root().Open(digest)
}

// Get opens a blob. If it does not match its digest, the last read returns [ErrDamaged] instead of
// EOF, and the blob is deleted so that it can be replaced.
func (s *Store) Get(digest string) (io.ReadCloser, error) {
	f, err := s.openBlob(digest)
	if err != nil {
		return nil, err
	}
	return &verifier{store: s, digest: digest, file: f, hash: sha256.New()}, nil
}

type verifier struct {
	store  *Store
	digest string
	file   *os.File
	hash   hash.Hash
}

func (v *verifier) Read(p []byte) (int, error) {
	n, err := v.file.Read(p)
	v.hash.Write(p[:n])
	if errors.Is(err, io.EOF) && hex.EncodeToString(v.hash.Sum(nil)) != v.digest {
		v.store.mu.Lock()
		defer v.store.mu.Unlock()
		return n, errors.Join(fmt.Errorf("%w: %s does not match its digest", ErrDamaged, v.digest), v.store.remove(v.digest))
	}
	return n, err
}

func (v *verifier) Close() error { return v.file.Close() }

// remove deletes a blob. The caller holds mu.
func (s *Store) remove(digest string) error {
	size := s.size(digest)
	if err := s.root.Root().Remove(digest); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.used -= size
	return nil
}

// Put stores a blob atomically and durably. It returns [ErrDamaged] if the content does not match
// the digest, and [ErrFull] if it exceeds a limit or the disk. The caller sets r's deadline.
func (s *Store) Put(ctx context.Context, digest string, r io.Reader) error {
	if !validDigest(digest) {
		return fmt.Errorf("%w: invalid digest %.80q", ErrDamaged, digest)
	}
	defer s.begin()()
	_, err := s.write(ctx, digest, func(w io.Writer) error {
		_, err := io.Copy(w, r)
		return err
	})
	return err
}

// write stores what produce writes and returns its digest, which must be want unless that is "".
func (s *Store) write(ctx context.Context, want string, produce func(io.Writer) error) (digest string, err error) {
	name := "tmp-" + rand.Text()
	f, err := s.root.Root().OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", asFull(err)
	}
	quota, sum := &quotaWriter{ctx: ctx, store: s, file: f}, sha256.New()
	w := bufio.NewWriterSize(io.MultiWriter(quota, sum), bufferSize)
	if err = produce(w); err == nil {
		err = w.Flush()
	}
	digest = hex.EncodeToString(sum.Sum(nil))
	if err == nil && want != "" && digest != want {
		err = fmt.Errorf("%w: the content does not match the digest %s", ErrDamaged, want)
	}
	if err == nil {
		err = f.Sync()
	}
	if err := s.commit(name, digest, quota.charged, errors.Join(err, f.Close())); err != nil {
		return "", asFull(err)
	}
	return digest, workdir.Sync(s.root.Root(), ".")
}

// commit renames a temporary file to its digest, or deletes it if writing it failed.
func (s *Store) commit(name, digest string, size int64, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending -= size
	if err == nil {
		replaced := s.size(digest)
		if err = s.root.Root().Rename(name, digest); err == nil {
			s.used -= replaced
			return nil
		}
	}
	s.used -= size
	return errors.Join(err, s.root.Root().Remove(name))
}

// quotaWriter charges the store for each write before it happens.
type quotaWriter struct {
	ctx     context.Context
	store   *Store
	file    *os.File
	charged int64
}

func (q *quotaWriter) Write(p []byte) (int, error) {
	if err := space.AdmitCopy(q.ctx, q.store.root.Name(), uint64(q.store.Used()), uint64(len(p))); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrFull, err)
	}
	if err := q.charge(int64(len(p))); err != nil {
		return 0, err
	}
	return q.file.Write(p)
}

func (q *quotaWriter) charge(n int64) error {
	s := q.store
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case q.charged+n > s.limits.MaxArchive:
		return fmt.Errorf("%w: it exceeds the limit of %d bytes for one archive", ErrFull, s.limits.MaxArchive)
	case s.used+n > s.limits.MaxTotal:
		return fmt.Errorf("%w: the store has reached its limit of %d bytes", ErrFull, s.limits.MaxTotal)
	}
	q.charged += n
	s.used += n
	s.pending += n
	return nil
}

func asFull(err error) error {
	if !errors.Is(err, ErrFull) && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return err
}

// begin stops the grace period from running out until end is called. A long Pack or Put thus keeps
// the providers that were stored just before it.
func (s *Store) begin() (end func()) {
	began := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[&began] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.running, &began)
	}
}

// Keep deletes all blobs except the given archives, those stored or looked up in the last minute,
// and the providers that any of these need. It ignores digests that are not stored.
func (s *Store) Keep(digests []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	since := time.Now()
	for began := range s.running {
		if began.Before(since) {
			since = *began
		}
	}
	entries, err := fs.ReadDir(s.root.Root().FS(), ".")
	if err != nil {
		return fmt.Errorf("list archives: %w", err)
	}
	s.used = s.pending // others may have deleted blobs
	for _, entry := range entries {
		if validDigest(entry.Name()) {
			s.used += s.size(entry.Name())
		}
	}
	kept := map[string]bool{}
	for _, digest := range digests {
		kept[digest] = true
	}
	for _, entry := range entries {
		if info, err := entry.Info(); err != nil || !validDigest(entry.Name()) || since.Sub(info.ModTime()) < grace {
			kept[entry.Name()] = true
		}
	}
	needed := map[string]bool{}
	for digest := range kept {
		blobs, err := s.Blobs(digest)
		// A provider has no manifest, so it counts as damaged here.
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, ErrDamaged) {
			return err
		}
		for _, blob := range blobs {
			needed[blob] = true
		}
	}
	var errs []error
	for _, entry := range entries {
		if !kept[entry.Name()] && !needed[entry.Name()] {
			errs = append(errs, s.remove(entry.Name()))
		}
	}
	return errors.Join(errs...)
}
