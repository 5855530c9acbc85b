package archtest

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// tiers holds the names of tests by tier.
type tiers struct{ quick, long []string }

// add sorts the tests of one file into tiers. It fails if anything else depends on -short:
// the quick tier would skip that, and the long tier would not select it.
func (ts *tiers) add(name string, src []byte) error {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	var marks []ast.Node
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil || !strings.HasSuffix(name, "_test.go") || !strings.HasPrefix(f.Name.Name, "Test") || f.Name.Name == "TestMain" {
			continue
		}
		if mark := longMark(f); mark != nil {
			ts.long, marks = append(ts.long, f.Name.Name), append(marks, mark)
		} else {
			ts.quick = append(ts.quick, f.Name.Name)
		}
	}
	for n := range ast.Preorder(file) {
		if (isSelector(n, "testutil", "Long") || isSelector(n, "testing", "Short")) && !slices.Contains(marks, n) {
			return fmt.Errorf("%s: only testutil.Long(t), as the first statement of a top-level test, may depend on -short", fset.Position(n.Pos()))
		}
	}
	return nil
}

// longMark returns the testutil.Long with which f begins, or nil.
func longMark(f *ast.FuncDecl) ast.Node {
	if len(f.Body.List) == 0 {
		return nil
	}
	if first, ok := f.Body.List[0].(*ast.ExprStmt); ok {
		if call, ok := first.X.(*ast.CallExpr); ok && isSelector(call.Fun, "testutil", "Long") {
			return call.Fun
		}
	}
	return nil
}

func isSelector(n ast.Node, pkg, name string) bool {
	sel, ok := n.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	id, ok := sel.X.(*ast.Ident)
	return ok && id.Name == pkg && sel.Sel.Name == name
}

// Every test is in exactly one tier, and every package with tests has a quick one.
func TestTiers(t *testing.T) {
	root := moduleRoot(t)
	byDir := map[string]*tiers{}
	eachGoFile(t, func(rel string, src []byte) {
		if rel == "internal/testutil/tier.go" {
			return
		}
		dir := path.Dir(rel)
		if byDir[dir] == nil {
			byDir[dir] = &tiers{}
		}
		if err := byDir[dir].add(rel, src); err != nil {
			t.Error(err)
		}
	})
	for dir, ts := range byDir {
		if len(ts.long) == 0 {
			continue
		}
		if len(ts.quick) == 0 {
			t.Errorf("%s has only long tests: make test must cover every package", dir)
		}
		out, err := exec.CommandContext(t.Context(), filepath.Join(root, "tools", "long-tests.sh"), "names", filepath.Join(root, dir)).Output()
		if err != nil {
			t.Fatalf("tools/long-tests.sh: %v", err)
		}
		if got := strings.Fields(string(out)); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(ts.long))) {
			t.Errorf("%s: tools/long-tests.sh selects %v, but the long tests are %v", dir, got, ts.long)
		}
	}
}

// No test file needs a build tag that the Makefile does not set.
func TestBuildTagsAreSet(t *testing.T) {
	root := moduleRoot(t)
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	tags := []string{""}
	for _, m := range regexp.MustCompile(`\$\(TEST\) -tags (\w+)`).FindAllSubmatch(makefile, -1) {
		tags = append(tags, string(m[1]))
	}
	eachGoFile(t, func(rel string, src []byte) {
		if !strings.HasSuffix(rel, "_test.go") || !bytes.Contains(src, []byte("\nfunc Test")) {
			return
		}
		for _, goos := range []string{"linux", "darwin"} {
			for _, tag := range tags {
				ctx := build.Default
				ctx.GOOS, ctx.BuildTags = goos, []string{tag}
				if ok, err := ctx.MatchFile(filepath.Join(root, path.Dir(rel)), path.Base(rel)); ok && err == nil {
					return
				}
			}
		}
		t.Errorf("no tier builds %s: run its tests with their tag in the Makefile's test-long", rel)
	})
}

// A skip under -short is found wherever the long tier would miss it.
func TestPlantedTiers(t *testing.T) {
	for src, valid := range map[string]bool{
		`func TestA(t *testing.T) { testutil.Long(t) }`:                                     true,
		`func TestA(t *testing.T) { t.Parallel(); testutil.Long(t) }`:                       false,
		`func TestA(t *testing.T) { t.Run("a", func(t *testing.T) { testutil.Long(t) }) }`:  false,
		`func TestA(t *testing.T) { if testing.Short() { t.Skip() } }`:                      false,
		`func helper(t *testing.T) { testutil.Long(t) }; func TestA(t *testing.T) { h(t) }`: false,
	} {
		if err := new(tiers).add("a_test.go", []byte("package p\n"+src)); (err == nil) != valid {
			t.Errorf("%s: got %v, want valid = %v", src, err, valid)
		}
	}
}
