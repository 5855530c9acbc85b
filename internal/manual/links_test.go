package manual_test

import (
	"io/fs"
	"net/url"
	"os"
	"path"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/lockcluster/lockcluster/internal/manual"
)

// brokenLinks lists the relative links whose file or heading does not exist.
func brokenLinks(t *testing.T, root fs.FS) (broken []string) {
	t.Helper()
	pages, err := manual.Read(root)
	if err != nil || len(pages["README.md"].Links) == 0 {
		t.Fatalf("found no links in README.md: %v", err)
	}
	for name, page := range pages {
		for _, link := range page.Links {
			if !resolves(root, pages, name, link) {
				broken = append(broken, name+": "+link)
			}
		}
	}
	slices.Sort(broken)
	return broken
}

func resolves(root fs.FS, pages map[string]manual.Page, from, link string) bool {
	u, err := url.Parse(link)
	if err != nil {
		return false
	}
	if u.IsAbs() {
		return true
	}
	target := from
	if u.Path != "" {
		target = path.Join(path.Dir(from), u.Path)
	}
	if page, ok := pages[target]; ok {
		return u.Fragment == "" || page.Anchors[u.Fragment]
	}
	_, err = fs.Stat(root, target)
	return err == nil
}

func TestLinks(t *testing.T) {
	for _, link := range brokenLinks(t, os.DirFS("../..")) {
		t.Error("broken link in", link)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	got := brokenLinks(t, fstest.MapFS{
		"README.md": {Data: []byte("[a](docs/a.md#a-nodes---flag) [b](docs/a.md#twice-1) [c](docs) [d](https://example.com/x) `[e](code)`\n\n" +
			"[f](docs/a.md#comment) [g](docs/a.md#twice-2) ![h](gone.png) [i][ref]\n\n[ref]: gone.md\n")},
		"docs/a.md": {Data: []byte("# A node's `--flag`\n## Twice\n## Twice\n```sh\n# comment\n```\n[a](../README.md) [b](#twice) [c](#gone)\n")},
	})
	want := []string{"README.md: docs/a.md#comment", "README.md: docs/a.md#twice-2", "README.md: gone.md", "README.md: gone.png", "docs/a.md: #gone"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
