package archive

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
)

const (
	formatVersion = 1
	manifestName  = "manifest.json"
	maxManifest   = 1 << 20 // bytes
)

// treeNames are the top directories of an archive, in the order of [workdir.Trees].
var treeNames = []string{"clones", "plans"}

// manifest is the first file of an archive.
type manifest struct {
	Version int    `json:"version"`
	Repo    string `json:"repo"`
	Number  int    `json:"number"`
	DataDir string `json:"data_dir"`
	PlanDir string `json:"plan_dir"`
	// Providers maps paths in the plugin cache to digests.
	Providers map[string]string `json:"providers"`
}

func (m manifest) write(w *tar.Writer) error {
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if len(data) > maxManifest {
		return fmt.Errorf("%w: too many providers", ErrFull)
	}
	if err := w.WriteHeader(&tar.Header{Name: manifestName, Mode: 0o600, Size: int64(len(data))}); err != nil {
		return err
	}
	_, err = w.Write(data)
	return err
}

func readManifest(r *tar.Reader) (manifest, error) {
	var m manifest
	h, err := r.Next()
	if err != nil {
		return m, asDamaged(err)
	}
	if h.Name != manifestName || h.Size > maxManifest {
		return m, fmt.Errorf("%w: no manifest", ErrDamaged)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		return m, asDamaged(err)
	}
	if json.Unmarshal(data, &m) != nil || m.Version != formatVersion {
		return m, fmt.Errorf("%w: the manifest is invalid or of another version", ErrDamaged)
	}
	for dir, digest := range m.Providers {
		if !isProviderDir(dir) || !validDigest(digest) {
			return m, fmt.Errorf("%w: invalid provider %.200q", ErrDamaged, dir)
		}
	}
	return m, nil
}

// asDamaged classifies an error of the tar reader: all but those of the disk are about the content.
func asDamaged(err error) error {
	if _, disk := errors.AsType[*fs.PathError](err); disk || errors.Is(err, ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// Blobs returns the digests of the providers that a stored archive needs, and then its own.
func (s *Store) Blobs(digest string) ([]string, error) {
	f, err := s.openBlob(digest)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	m, err := readManifest(tar.NewReader(f))
	if err != nil {
		return nil, err
	}
	return append(slices.Compact(slices.Sorted(maps.Values(m.Providers))), digest), nil
}
