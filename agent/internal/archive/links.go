package archive

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/workdir"
)

// ErrIncomplete reports files that depend on something that this replica lacks.
var ErrIncomplete = errors.New("the files are incomplete")

// reach is where a link led when it was packed. It is stored in the PAX record reachRecord, which older agents
// neither write nor read.
type reach string

const (
	carried reach = ""        // to a file or provider of the archive
	outside reach = "outside" // to something that is not carried
	nowhere reach = "nowhere"

	reachRecord = "LOCKCLUSTER.reach"
)

// link is a symbolic link as it is archived.
type link struct {
	target string
	reach  reach
}

// providerSuffix matches the end of a path to an unpacked provider, and captures HOST/NAMESPACE/TYPE/VERSION/PLATFORM.
var providerSuffix = regexp.MustCompile(`/((?:[^/]+/){3}\d[^/]*/[a-z0-9]+_[a-z0-9]+)$`)

// installedFrom returns the provider that a link installs, or "". Terraform uses the same layout in a working
// directory as in every cache and mirror, so this needs no setting, which a wrapper or workflow could hide.
func installedFrom(name, target string) string {
	match := providerSuffix.FindStringSubmatch(name)
	if match == nil || !strings.HasSuffix(target, match[0]) || !isProviderDir(match[1]) {
		return ""
	}
	return match[1]
}

// holdsProvider reports whether a directory has the executable of that provider.
func holdsProvider(source, dir string) bool {
	entries, _ := os.ReadDir(source)
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.Type().IsRegular() && strings.HasPrefix(e.Name(), "terraform-provider-"+strings.Split(dir, "/")[2])
	})
}

// inTrees reports whether a path without links is at or below dir in one of the trees.
func (s *Store) inTrees(resolved, dir string) bool {
	return slices.ContainsFunc(s.repos, func(tree *workdir.Dir) bool {
		top, err := filepath.EvalSymlinks(filepath.Join(tree.Name(), dir))
		return err == nil && strings.HasPrefix(resolved+"/", top+"/")
	})
}

// survey passes a pull request's providers to a sink. It returns them as the manifest lists them, and the links by
// their names in the archive. A pull request can commit any link, so nothing but providers is read through one.
func (s *Store) survey(ctx context.Context, p workdir.Pull, to sink) (map[string]string, map[string]link, error) {
	providers, links := map[string]string{}, map[string]link{}
	err := s.walkPull(ctx, p, func(f file, name string) (err error) {
		if f.mode.Type() != fs.ModeSymlink {
			return nil
		}
		cached, isCached := s.linkedProvider(f)
		resolved, dangling := filepath.EvalSymlinks(filepath.Join(f.root.Name(), f.path))
		switch dir := installedFrom(name, resolved); {
		case isCached:
			providers[cached], err = s.packProvider(ctx, f.target, to)
		case dangling != nil:
			f.reach = nowhere
		case s.inTrees(resolved, p.Dir()):
		case dir != "" && !s.inTrees(resolved, ".") && holdsProvider(resolved, dir):
			var digest string
			digest, err = s.packProvider(ctx, resolved, to)
			dir = privateDir(dir, digest)
			providers[dir], f.target = digest, s.inCache(dir)
		default:
			f.reach = outside
		}
		links[name] = f.link
		return err
	})
	return providers, links, err
}

// locate returns the tree of an archived file, and its path there. The tree is nil if the name is invalid.
func locate(trees workdir.Trees, p workdir.Pull, name string) (*os.Root, string) {
	top, name, _ := strings.Cut(name, "/")
	i := slices.Index(treeNames, top)
	if i < 0 || i >= len(trees) {
		return nil, ""
	}
	return trees[i], p.Dir() + "/" + name
}

// connectLinks points restored links at the providers that were installed elsewhere. It returns [ErrIncomplete] if a
// link dangles that did not when it was packed. In an older agent's archive that is assumed of links to providers.
func connectLinks(trees workdir.Trees, p workdir.Pull, links []*tar.Header, moved map[string]string) error {
	for _, h := range links {
		if target := moved[h.Linkname]; target != "" {
			tree, name := locate(trees, p, h.Name)
			if err := errors.Join(tree.Remove(name), tree.Symlink(target, name)); err != nil {
				return err
			}
		}
	}
	for _, h := range links {
		if r := reach(h.PAXRecords[reachRecord]); r == outside || r == carried && installedFrom(h.Name, h.Linkname) != "" {
			tree, name := locate(trees, p, h.Name)
			if _, err := os.Stat(filepath.Join(tree.Name(), name)); err != nil {
				return fmt.Errorf("%w: %.200q links to %.200q: provide that on every replica", ErrIncomplete, name, h.Linkname)
			}
		}
	}
	return nil
}
