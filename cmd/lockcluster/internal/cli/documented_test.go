package cli

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/internal/manual"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

var (
	quotedText = regexp.MustCompile(`'[^'\n]*'|"[^"\n$]*"`)
	// invocation matches the program where a shell would run it, up to the end of that command.
	invocation = regexp.MustCompile(
		`(?m)(?:^|[(;|&]|\$ |\b(?:sudo(?: -u \w+)?|exec|do|then|until|if|go run) |\s-- )[ \t]*(?:[A-Z_]+=\S+ +)*(?:\S*(?:\.|bin|cmd)/)?lockcluster +([^\n#|;&)]*)`)
	commandWord = regexp.MustCompile(`^[a-z]+(-[a-z]+)*$`)
	flagWord    = regexp.MustCompile(`^\[?(--[a-z][a-z0-9-]*|-[a-z]$)`)
)

// unknownNames checks each lockcluster command line in code. It returns their number, and the commands and flags that do not exist.
func unknownNames(root *cobra.Command, code string) (lines int, unknown []string) {
	code = quotedText.ReplaceAllString(strings.ReplaceAll(code, "\\\n", " "), "TEXT")
	for _, m := range invocation.FindAllStringSubmatch(code, -1) {
		lines++
		words := strings.Fields(m[1])
		if end := slices.Index(words, "--"); end >= 0 {
			words = words[:end] // another program's arguments follow
		}
		cmd, rest, _ := root.Find(words)
		if cmd.HasSubCommands() && len(rest) > 0 && commandWord.MatchString(rest[0]) {
			unknown = append(unknown, cmd.CommandPath()+" "+rest[0])
			continue
		}
		cmd.InitDefaultHelpFlag() // also merges the inherited flags
		for _, word := range rest {
			if f := flagWord.FindStringSubmatch(word); f != nil && !hasFlag(cmd, f[1]) {
				unknown = append(unknown, fmt.Sprintf("%s %s", cmd.CommandPath(), f[1]))
			}
		}
	}
	return lines, unknown
}

// hasFlag also accepts the flags of subcommands, which prose names as "lockcluster --flag".
func hasFlag(cmd *cobra.Command, flag string) bool {
	if slices.ContainsFunc(cmd.Commands(), func(c *cobra.Command) bool { return hasFlag(c, flag) }) {
		return true
	}
	if name, long := strings.CutPrefix(flag, "--"); long {
		return cmd.Flags().Lookup(name) != nil
	}
	return cmd.Flags().ShorthandLookup(flag[1:]) != nil
}

func completeRoot() *cobra.Command {
	root := (&app{}).root()
	root.InitDefaultHelpCmd()
	root.InitDefaultVersionFlag()
	return root
}

func TestDocumentedCommandsExist(t *testing.T) {
	pages, err := manual.Read(os.DirFS(testutil.Root()))
	if err != nil {
		t.Fatal(err)
	}
	root, total := completeRoot(), 0
	for name, page := range pages {
		for _, code := range page.Code {
			lines, unknown := unknownNames(root, code)
			total += lines
			for _, u := range unknown {
				t.Errorf("%s: %q does not exist", name, u)
			}
		}
	}
	if t.Logf("checked %d command lines in %d pages", total, len(pages)); total < 100 {
		t.Error("too few command lines were recognized")
	}
}

func TestUnknownNamesAreFound(t *testing.T) {
	for code, want := range map[string]string{
		"lockcluster sever": "lockcluster sever",
		"go run ./cmd/lockcluster cluster snapshot safe x":         "lockcluster cluster snapshot safe",
		"./lockcluster server --node-id n1 \\\n  --data-directory": "lockcluster server --data-directory",
		"x=$(lockcluster pulls list -x)":                           "lockcluster pulls list -x",
		"lockcluster agent --grace=1s -- atlantis server --port 1": "",
		"lockcluster locks list -o json | jq --raw-output .":       "",
		"journalctl -u lockcluster --follow":                       "",
	} {
		if _, got := unknownNames(completeRoot(), code); strings.Join(got, ", ") != want {
			t.Errorf("%q: got %q, want %q", code, got, want)
		}
	}
}
