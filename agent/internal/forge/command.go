package forge

import (
	"cmp"
	"io"
	"path"
	"regexp"
	"strings"
	"unicode"

	"github.com/google/shlex"
	"github.com/spf13/pflag"
)

// The names of commands.
const (
	Plan            = "plan"
	Apply           = "apply"
	Unlock          = "unlock"
	Cancel          = "cancel"
	Import          = "import"
	State           = "state"
	ApprovePolicies = "approve_policies"
	Version         = "version"
)

// DefaultExecutable is the default of Atlantis's --executable-name.
const DefaultExecutable = "atlantis"

// DefaultWorkspace is the workspace of a targeted command without -w or -p.
const DefaultWorkspace = "default"

// Command is a parsed comment.
type Command struct {
	Name      string   `json:"name"`
	Dir       string   `json:"dir,omitempty"` // cleaned; may be a glob
	Workspace string   `json:"workspace,omitempty"`
	Project   string   `json:"project,omitempty"`
	Args      []string `json:"args,omitempty"`  // import: ADDRESS ID; state: rm ADDRESS...
	Extra     []string `json:"extra,omitempty"` // after --

	Verbose             bool   `json:"verbose,omitempty"`
	AutoMergeDisabled   bool   `json:"auto_merge_disabled,omitempty"`
	AutoMergeMethod     string `json:"auto_merge_method,omitempty"`
	PolicySet           string `json:"policy_set,omitempty"`
	ClearPolicyApproval bool   `json:"clear_policy_approval,omitempty"`

	// LiteralProject stops [Command.Selects] from reading Project as a regular expression. The caller
	// sets it if Atlantis runs without --enable-regexp-cmd.
	LiteralProject bool `json:"literal_project,omitempty"`
}

var multiLine = regexp.MustCompile(`\n[^\r\n]`)

func trimComment(comment string) string { return strings.Trim(strings.TrimSpace(comment), "`") }

// ParseCommand parses a comment as Atlantis does, with executable as its --executable-name (empty for
// the default). It returns false if Atlantis runs no command; Atlantis may still reply with help or
// an error. Atlantis can also decline a command because of --allow-commands or --blocked-extra-args.
func (a Accounts) ParseCommand(forge Kind, executable, comment string) (cmd Command, ok bool) {
	if !a.Addresses(forge, executable, comment) {
		return Command{}, false
	}
	return parseWords(forge, trimComment(comment))
}

var asksForHelp = regexp.MustCompile(`(?i)^\S+([ \t]+(help|-h|--help))?$`)

// Addresses reports whether a comment begins with one of Atlantis's names, and is neither prose nor a request for help.
func (a Accounts) Addresses(forge Kind, executable, comment string) bool {
	executable, comment = cmp.Or(executable, DefaultExecutable), trimComment(comment)
	bot := "@" + strings.TrimPrefix(value(a.account(forge)).User, "@")
	for word := range strings.FieldsSeq(comment) {
		word = strings.ToLower(word)
		// Atlantis answers "@atlantis plan" with "Did you mean", even if that is its user.
		misspelled := word == bot && executable == DefaultExecutable && distance(word, executable) < 3
		return (word == "run" || word == executable || word == bot && !misspelled) && !asksForHelp.MatchString(comment) && !isProse(comment)
	}
	return false
}

// isProse reports whether a comment has several lines, which Atlantis ignores, and none that a later version might run.
func isProse(comment string) bool {
	for line := range strings.Lines(comment) {
		if words := strings.Fields(line); len(words) > 1 && (&Command{Name: strings.ToLower(words[1])}).flags() != nil {
			return false
		}
	}
	return multiLine.MatchString(comment)
}

// mayChangeState reports whether a GitHub comment changes state under some executable name.
func mayChangeState(comment string) bool {
	cmd, _ := parseWords(GitHub, trimComment(comment))
	return cmd.ChangesState()
}

// parseWords parses a trimmed comment, whatever its first word is.
func parseWords(forge Kind, comment string) (Command, bool) {
	if multiLine.MatchString(comment) {
		return Command{}, false
	}
	words, err := shlex.Split(comment)
	if err != nil || len(words) < 2 {
		return Command{}, false
	}
	c := Command{Name: strings.ToLower(words[1])}
	flags := c.flags()
	if flags == nil || flags.Parse(words[2:]) != nil {
		return Command{}, false
	}
	args := flags.Args()
	if dash := flags.ArgsLenAtDash(); dash >= 0 {
		args, c.Extra = args[:dash], append(c.Extra, args[dash:]...)
	}
	c.Args = append(c.Args, args...)
	dir, ok := cleanDir(c.Dir)
	if c.Dir = dir; !ok || !c.valid(forge) {
		return Command{}, false
	}
	return c, true
}

// flags returns the command's flags, bound to its fields, or nil for an unknown name.
func (c *Command) flags() *pflag.FlagSet {
	flags := pflag.NewFlagSet(c.Name, pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	switch c.Name {
	case Unlock, Cancel:
		return flags
	case Apply:
		flags.BoolVar(&c.AutoMergeDisabled, "auto-merge-disabled", c.AutoMergeDisabled, "")
		flags.StringVar(&c.AutoMergeMethod, "auto-merge-method", c.AutoMergeMethod, "")
	case ApprovePolicies:
		flags.StringVar(&c.PolicySet, "policy-set", c.PolicySet, "")
		flags.BoolVar(&c.ClearPolicyApproval, "clear-policy-approval", c.ClearPolicyApproval, "")
	case Plan, Import, State, Version:
	default:
		return nil
	}
	flags.StringVarP(&c.Dir, "dir", "d", c.Dir, "")
	flags.StringVarP(&c.Workspace, "workspace", "w", c.Workspace, "")
	flags.StringVarP(&c.Project, "project", "p", c.Project, "")
	flags.BoolVar(&c.Verbose, "verbose", c.Verbose, "")
	return flags
}

func (c Command) valid(forge Kind) bool {
	switch {
	case !validWorkspace(c.Workspace),
		c.Project != "" && (c.Dir != "" || c.Workspace != ""),
		c.AutoMergeMethod != "" && (c.AutoMergeDisabled || forge != GitHub):
		return false
	case c.Name == Import:
		return len(c.Args) == 2
	case c.Name == State:
		return len(c.Args) >= 2 && c.Args[0] == "rm"
	}
	return len(c.Args) == 0
}

func validWorkspace(w string) bool {
	return w != "." && !strings.HasPrefix(w, "-") && !strings.HasPrefix(w, "~") && !strings.Contains(w, "..") &&
		!strings.ContainsAny(w, `/\$`) && !strings.ContainsFunc(w, unicode.IsSpace) && !strings.ContainsFunc(w, unicode.IsControl)
}

func cleanDir(dir string) (cleaned string, ok bool) {
	switch {
	case dir == "":
		return "", true
	case isGlob(dir):
		_, ok = globToRegexp(dir)
		return path.Clean(strings.TrimPrefix(strings.TrimPrefix(dir, "./"), "/")), ok && !strings.Contains(dir, "..")
	}
	dir = path.Join(".", path.Clean(dir))
	return dir, !strings.HasPrefix(dir, "..")
}

// distance returns the Levenshtein distance of two words.
func distance(a, b string) int {
	target := []rune(b)
	row := make([]int, len(target)+1)
	for j := range row {
		row[j] = j
	}
	for _, r := range a {
		diagonal := row[0]
		row[0]++
		for j, t := range target {
			if r != t {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(target)]
}

// ChangesState reports whether the command can change Terraform state.
func (c Command) ChangesState() bool { return c.Name == Apply || c.Name == Import || c.Name == State }

// Targeted reports whether the command has -d, -w or -p.
func (c Command) Targeted() bool { return c.Dir != "" || c.Workspace != "" || c.Project != "" }

// Selects reports whether the command covers a project of a pull status. An untargeted command covers
// all. Otherwise a missing -d means "." and a missing -w means "default".
func (c Command) Selects(dir, workspace, project string) bool {
	switch {
	case !c.Targeted():
		return true
	case c.Project != "":
		return c.Project == project || !c.LiteralProject && project != "" && matches("^"+c.Project+"$", project)
	case workspace != cmp.Or(c.Workspace, DefaultWorkspace):
		return false
	case isGlob(c.Dir) && c.Dir != dir:
		pattern, ok := globToRegexp(c.Dir)
		return ok && matches(pattern, dir)
	}
	return dir == cmp.Or(c.Dir, ".")
}

func matches(pattern, s string) bool {
	ok, _ := regexp.MatchString(pattern, s) // like Atlantis: an invalid pattern matches nothing
	return ok
}

// Comment returns a comment that parses to c. A value with a line break cannot be expressed: Atlantis
// ignores the result.
func (c Command) Comment(executable string) string {
	words := []string{cmp.Or(executable, DefaultExecutable), c.Name}
	if strings.HasPrefix(c.Dir, "/") {
		c.Dir = "/" + c.Dir // parsing removes one slash from a glob
	}
	if flags := c.flags(); flags != nil {
		flags.VisitAll(func(f *pflag.Flag) {
			switch v := f.Value.String(); {
			case f.Value.Type() == "bool":
				if v == "true" {
					words = append(words, "--"+f.Name)
				}
			case v != "" && f.Shorthand != "":
				words = append(words, "-"+f.Shorthand, quote(v))
			case v != "":
				words = append(words, "--"+f.Name, quote(v))
			}
		})
	}
	for _, arg := range c.Args {
		words = append(words, quote(arg))
	}
	if len(c.Extra) > 0 {
		words = append(words, "--")
	}
	for _, arg := range c.Extra {
		words = append(words, quote(arg))
	}
	comment := strings.Join(words, " ")
	if trimComment(comment) != comment {
		comment += " #" // an empty shell comment protects a final space or backtick
	}
	return comment
}

var special = regexp.MustCompile(`^#|[ \t\r\n"'\\]`)

// quote escapes with backslashes, because Atlantis turns quotation marks from Azure DevOps into entities.
func quote(word string) string {
	if word == "" {
		return "''"
	}
	return special.ReplaceAllString(word, `\$0`)
}
