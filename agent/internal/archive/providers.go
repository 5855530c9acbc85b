package archive

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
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

// privateDir returns a place in the plugin cache for one content of a provider. No registry has that host, so
// Terraform never offers it to other pull requests under the provider's name.
func privateDir(dir, digest string) string {
	return "lockcluster.invalid/" + digest + "/" + strings.SplitN(dir, "/", 3)[2]
}

func (s *Store) inCache(dir string) string { return s.cache.Name() + "/" + dir }

// linkedProvider returns the provider in the plugin cache that a file links to.
func (s *Store) linkedProvider(f file) (dir string, ok bool) {
	dir, ok = strings.CutPrefix(f.target, s.inCache(""))
	if !ok || !isProviderDir(dir) {
		return "", false
	}
	info, err := os.Stat(f.target)
	return dir, err == nil && info.IsDir()
}

// packProvider passes the provider in a directory to a sink unless that has it, and returns its digest.
func (s *Store) packProvider(ctx context.Context, source string, to sink) (string, error) {
	s.providing.Lock()
	defer s.providing.Unlock()
	return s.providerDigest(ctx, source, to)
}

// providerDigest is packProvider for a caller that holds providing.
func (s *Store) providerDigest(ctx context.Context, source string, to sink) (string, error) {
	// This follows links: with an unpacked filesystem mirror, the cache links to the mirror.
	root, err := os.OpenRoot(source)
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
	if old := s.hashed[source]; old.listing == now.listing && to.has(old.digest) {
		return old.digest, nil
	}
	now.digest, err = to.write(ctx, "", func(w io.Writer) error {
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
		s.hashed[source] = now
	}
	return now.digest, err
}

// restoreProvider installs a provider in the plugin cache, and returns where. Other content at dir stays, because
// Terraform may be running it.
func (s *Store) restoreProvider(ctx context.Context, dir, digest string, space *budget) (string, error) {
	s.providing.Lock()
	defer s.providing.Unlock()
	private := privateDir(dir, digest)
	for _, place := range []string{dir, private} {
		if _, err := s.cache.Root().Lstat(place); errors.Is(err, fs.ErrNotExist) {
			return place, s.installProvider(ctx, place, digest, space)
		}
		have, err := s.providerDigest(ctx, s.inCache(place), hashOnly)
		if have == digest || err != nil && !errors.Is(err, fs.ErrNotExist) {
			return place, err
		}
	}
	if err := s.cache.Root().RemoveAll(private); err != nil { // it is damaged
		return "", err
	}
	return private, s.installProvider(ctx, private, digest, space)
}

func (s *Store) installProvider(ctx context.Context, dir, digest string, space *budget) error {
	stage, err := newStage(s.cache.Root(), providerTree)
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
	if err := s.cache.Root().MkdirAll(path.Dir(dir), 0o755); err != nil {
		return err
	}
	return s.cache.Root().Rename(stage.dir+"/"+providerTree, dir)
}
