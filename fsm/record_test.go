package fsm_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// TestRecordReleases writes testdata/released. The logs come from this build; the hashes and texts
// come from the released code, so recording again cannot hide a difference.
func TestRecordReleases(t *testing.T) {
	if os.Getenv("LOCKCLUSTER_RECORD") == "" {
		t.Skip("LOCKCLUSTER_RECORD=1 records the logs of the releases again")
	}
	for _, r := range testutil.Releases() {
		t.Run(r.Commit, func(t *testing.T) {
			source := r.Source(t)
			must(t, os.MkdirAll(releasedFile(r, ""), 0o755))
			must(t, os.WriteFile(releasedFile(r, fileTexts), []byte(textsOfRules(t, source)), 0o644))
			dir := filepath.Join(source, "fsm", "pin")
			must(t, os.Mkdir(dir, 0o755))
			copyFile(t, "transcript_test.go", filepath.Join(dir, "transcript_test.go"))
			copyFile(t, "testdata/released/pin_test.go", filepath.Join(dir, "pin_test.go"))
			pin := func(all []recording, transcript string) {
				writeRecordings(t, filepath.Join(dir, fileLog), all)
				cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1")
				cmd.Dir = dir
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Fatalf("%v\n%s", err, out)
				}
				copyFile(t, filepath.Join(dir, fileTranscript), releasedFile(r, transcript))
			}
			pin(append(refusalLogs(t, r.Level), randomLogs(t, r.Level)...), fileTranscript)
			copyFile(t, filepath.Join(dir, fileLog), releasedFile(r, fileLog))
			if r.Level >= command.LevelWork {
				pin(limitLogs(t, r.Level), fileLimits)
			}
		})
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	must(t, err)
	must(t, os.WriteFile(to, b, 0o644))
}

// randomLogs returns logs of the model test's generator, for the rules that have no text.
func randomLogs(t *testing.T, level int) (all []recording) {
	t.Helper()
	for seed := range uint64(12) {
		p := newPair(rand.New(rand.NewPCG(seed, 0)).IntN)
		p.gen.migration, p.gen.waits = seed%2 == 0, level >= command.LevelQueues && seed%3 != 0
		log := recording{Name: fmt.Sprint("random-", seed)}
		for range 150 {
			p.next()
			p.at.Level = level
			commands := slices.DeleteFunc(p.gen.entry(), func(c command.Command) bool { return command.LevelOf(c.Request) > level })
			for _, c := range commands {
				p.model.Apply(p.at, c.ID, c.Request) // the generator aims at what the model holds
			}
			l, err := entryLog(p.at, commands)
			must(t, err)
			log.Entries = append(log.Entries, l)
		}
		all = append(all, log)
	}
	return all
}

// textsOfRules returns, quoted and one per line, the string literals with words in them that the
// rules and the validation of requests have outside of panics.
func textsOfRules(t *testing.T, source string) string {
	t.Helper()
	noRules := regexp.MustCompile(`_test\.go$|^(invariants|content|broken)`)
	words := regexp.MustCompile(`[a-z] | [a-z]`)
	var texts []string
	for _, glob := range []string{"key.go", "fsm/state/*.go", "fsm/command/validate*.go", "fsm/command/queue.go", "fsm/command/users.go"} {
		paths, err := filepath.Glob(filepath.Join(source, glob))
		must(t, err)
		for _, path := range paths {
			if noRules.MatchString(filepath.Base(path)) {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
			must(t, err)
			ast.Inspect(file, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.CallExpr:
					name, ok := n.Fun.(*ast.Ident)
					return !ok || name.Name != "panic"
				case *ast.BasicLit:
					if words.MatchString(n.Value) {
						texts = append(texts, n.Value+"\n")
					}
				}
				return true
			})
		}
	}
	slices.Sort(texts)
	return strings.Join(slices.Compact(texts), "")
}
