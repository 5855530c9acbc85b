package archive

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/workdir"
)

// Complete reports whether an archive and its providers are stored.
func (s *Store) Complete(digest string) bool {
	blobs, err := s.Blobs(digest)
	return err == nil && !slices.ContainsFunc(blobs, func(blob string) bool { return !s.Has(blob) })
}

// Matches reports whether a pull request's files and providers are exactly those of an archive, which need not be
// stored. It reads them all.
func (s *Store) Matches(ctx context.Context, digest, repo string, number int) bool {
	got, err := s.pack(ctx, workdir.Pull{Repo: repo, Number: number}, hashOnly)
	return err == nil && got == digest
}

// CheckPresent returns [ErrIncomplete] if a file or provider of a stored archive has been deleted or emptied. Other
// changes may be intended. Of the archive it reads only the headers.
func (s *Store) CheckPresent(ctx context.Context, digest, repo string, number int) error {
	blob, err := s.openBlob(digest)
	if err != nil {
		return err
	}
	defer blob.Close()
	p, r := workdir.Pull{Repo: repo, Number: number}, tar.NewReader(blob)
	m, err := readManifest(r)
	if err != nil {
		return err
	}
	providers, _, err := s.survey(ctx, p, hashOnly)
	if err != nil {
		return err
	}
	present := slices.Collect(maps.Values(providers))
	for dir, digest := range m.Providers {
		if !slices.Contains(present, digest) {
			return fmt.Errorf("%w: the provider %s is missing or damaged", ErrIncomplete, dir)
		}
	}
	for trees := s.repos.Trees(); ctx.Err() == nil; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return asDamaged(err)
		}
		tree, name := locate(trees, p, h.Name)
		if tree == nil {
			return fmt.Errorf("%w: invalid entry %.200q", ErrDamaged, h.Name)
		}
		if info, err := tree.Lstat(name); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 && h.Size > 0 {
			return fmt.Errorf("%w: %.200q is missing or empty", ErrIncomplete, name)
		}
	}
	return ctx.Err()
}
