package archive

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/workdir"
)

// providerTree is the top directory of a provider's blob.
const providerTree = "provider"

// hashedAt is a provider's digest, valid while its files have the same names, sizes and times.
// Providers reach hundreds of megabytes, too much to read for every plan.
type hashedAt struct{ listing, digest string }

// isProviderDir reports whether a path has the form HOST/NAMESPACE/TYPE/VERSION/PLATFORM.
func isProviderDir(dir string) bool {
	return fs.ValidPath(dir) && strings.Count(dir, "/") == 4 && !strings.HasPrefix(dir, workdir.Staging+"/")
}

// linkedProvider returns the provider in the plugin cache that a file links to.
func (s *Store) linkedProvider(f file) (dir string, ok bool) {
	dir, ok = strings.CutPrefix(f.target, s.cache.Name()+"/")
	if !ok || !isProviderDir(dir) {
		return "", false
	}
	info, err := os.Stat(f.target)
	return dir, err == nil && info.IsDir()
}

// packProvider stores a provider unless it is stored, and returns its digest.
func (s *Store) packProvider(ctx context.Context, dir string) (string, error) {
	s.providing.Lock()
	defer s.providing.Unlock()
	return s.providerDigest(ctx, dir, s.Has, func(produce func(io.Writer) error) (string, error) { return s.write("", produce) })
}

// providerDigest returns the remembered digest of a provider if it is current and usable.
// Otherwise it passes the provider's blob to consume, which returns the digest.
func (s *Store) providerDigest(ctx context.Context, dir string, usable func(digest string) bool, consume func(func(io.Writer) error) (string, error)) (string, error) {
	// This follows links: with an unpacked filesystem mirror, the cache links to the mirror.
	root, err := os.OpenRoot(filepath.Join(s.cache.Name(), dir))
	if err != nil {
		return "", err
	}
	defer root.Close()
	listing := sha256.New()
	err = walk(ctx, root, ".", func(f file) error {
		_, err := fmt.Fprintf(listing, "%q %d %d %d\n", f.path, f.mode, f.size, f.time.UnixNano())
		return err
	})
	if err != nil {
		return "", err
	}
	now := hashedAt{listing: string(listing.Sum(nil))}
	if old := s.hashed[dir]; old.listing == now.listing && usable(old.digest) {
		return old.digest, nil
	}
	now.digest, err = consume(func(w io.Writer) error {
		t := s.newPacker(ctx, w)
		err := walk(ctx, root, ".", func(f file) error {
			if f.path == "." {
				return nil
			}
			// Without times and the umask, every replica gets the same digest.
			perm := fs.FileMode(0o644)
			if f.mode&0o100 != 0 {
				perm = 0o755
			}
			f.mode, f.time = f.mode.Type()|perm, time.Time{}
			return t.add(f, providerTree+"/"+f.path)
		})
		if err != nil {
			return err
		}
		return t.Close()
	})
	if err == nil {
		s.hashed[dir] = now
	}
	return now.digest, err
}

// restoreProvider installs a provider in the plugin cache. It never replaces one, because Terraform
// may be running it.
func (s *Store) restoreProvider(ctx context.Context, dir, digest string, space *budget) error {
	s.providing.Lock()
	defer s.providing.Unlock()
	have, err := s.providerDigest(ctx, dir, func(string) bool { return true }, hashOnly)
	if err == nil && have != digest {
		err = errors.New("the plugin cache holds other content for this version")
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	stage, err := newStage(s.cache, providerTree)
	if err != nil {
		return err
	}
	defer stage.discard()
	err = s.readBlob(digest, func(r *tar.Reader) error {
		// A provider that a power failure has cut short would break every later plan, so it is synced.
		u := unpacker{store: s, into: map[string]*os.Root{providerTree: stage.content}, budget: space, sync: true}
		return u.unpack(ctx, r)
	})
	if err != nil {
		return err
	}
	if err := s.cache.MkdirAll(path.Dir(dir), 0o755); err != nil {
		return err
	}
	return s.cache.Rename(stage.dir+"/"+providerTree, dir)
}

func hashOnly(produce func(io.Writer) error) (string, error) {
	sum := sha256.New()
	err := produce(sum)
	return hex.EncodeToString(sum.Sum(nil)), err
}
