// Package manual supports the tests of the documentation: it parses the Markdown files, and
// keeps the generated pages under docs/reference current.
package manual

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
	"unicode"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	"github.com/yuin/goldmark/text"
)

// Page is what one Markdown file offers and refers to.
type Page struct {
	Anchors map[string]bool // of its headings, as GitHub derives them
	Links   []string        // destinations of links and images
	Code    []string        // code spans and code blocks
}

// Read parses every Markdown file in root, except those in hidden directories
// and test data. The keys are slash-separated paths.
func Read(root fs.FS) (map[string]Page, error) {
	pages := map[string]Page{}
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (entry.Name()[0] == '.' || entry.Name() == "testdata"):
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		source, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		pages[name] = parse(source)
		return nil
	})
	return pages, err
}

func parse(source []byte) Page {
	page := Page{Anchors: map[string]bool{}}
	var visit func(ast.Node)
	visit = func(node ast.Node) {
		switch n := node.(type) {
		case *ast.Heading:
			page.addAnchor(plainText(n, source))
		case *ast.Link:
			page.Links = append(page.Links, string(n.Destination))
		case *ast.Image:
			page.Links = append(page.Links, string(n.Destination))
		case *ast.CodeSpan:
			page.Code = append(page.Code, strings.ReplaceAll(plainText(n, source), "\n", " "))
		case *ast.CodeBlock, *ast.FencedCodeBlock:
			page.Code = append(page.Code, string(n.Lines().Value(source)))
		}
		for child := node.FirstChild(); child != nil; child = child.NextSibling() {
			visit(child)
		}
	}
	visit(goldmark.New(goldmark.WithExtensions(extension.Table)).Parser().Parse(text.NewReader(source)))
	return page
}

func plainText(node ast.Node, source []byte) string {
	if t, ok := node.(*ast.Text); ok {
		return string(t.Value(source))
	}
	var b strings.Builder
	for child := node.FirstChild(); child != nil; child = child.NextSibling() {
		b.WriteString(plainText(child, source))
	}
	return b.String()
}

// addAnchor follows GitHub: lower case, hyphens for spaces, no other
// punctuation, and a counter for repeated headings.
func (p Page) addAnchor(heading string) {
	base := strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
			return unicode.ToLower(r)
		}
		return -1
	}, heading)
	anchor := base
	for i := 1; p.Anchors[anchor]; i++ {
		anchor = fmt.Sprintf("%s-%d", base, i)
	}
	p.Anchors[anchor] = true
}
