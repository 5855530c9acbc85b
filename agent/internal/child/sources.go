package child

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/lockcluster/lockcluster/internal/userfile"
)

const (
	configSizeMax = 1 << 20
	// experiments is a list setting of Atlantis after v0.47.
	experiments = "experiments"
)

// switches are the flags of "atlantis server" that take no value.
var switches = strings.Fields(`
	allow-draft-prs allow-fork-prs automerge autoplan-modules disable-apply-all disable-autoplan
	disable-global-apply-lock disable-markdown-folding disable-repo-locking discard-approval-on-plan
	enable-diff-markdown-format enable-drift-detection enable-drift-remediation enable-external-stores
	enable-policy-checks enable-profiling-api enable-regexp-cmd fail-on-pre-workflow-hook-error
	gh-allow-mergeable-bypass-apply gitlab-status-retry-enabled help hide-prev-plan-comments
	hide-unchanged-plan-comments include-git-untracked-files parallel-apply parallel-plan
	pending-apply-status quiet-policy-checks redis-insecure-skip-verify redis-tls-enabled
	restrict-file-list silence-allowlist-errors silence-fork-pr-errors silence-no-projects
	silence-vcs-status-no-plans silence-vcs-status-no-projects skip-clone-no-changes tf-download
	tfe-local-execution-mode use-tf-plugin-cache web-basic-auth websocket-check-origin write-git-creds`)

// sources holds the places where Atlantis looks for a setting, and collects errors. No error
// contains a value, because values may be secrets.
type sources struct {
	wrapper          []string // the arguments before "server"
	flags, env, file map[string]string
	used             map[string]bool // the names that get was called with
	errs             []error
}

// readSources prefixes a relative path of the config file with dir.
func readSources(command, environ []string, dir string) (*sources, error) {
	at := slices.Index(command, "server")
	if at < 1 {
		return nil, errors.New(`the command has no "server" argument, so the agent cannot read and extend Atlantis's flags: ` +
			`end the agent's arguments with "-- atlantis server FLAGS", not with a quoted shell command`)
	}
	flags, err := parseFlags(command[at+1:])
	if err != nil {
		return nil, err
	}
	s := &sources{wrapper: command[1:at], flags: flags, env: map[string]string{}, used: map[string]bool{}}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		s.env[name] = value
	}
	if path := s.get("config"); path != "" {
		if !filepath.IsAbs(path) {
			path = dir + path
		}
		if s.file, err = readConfig(path); err != nil {
			return nil, fmt.Errorf("read Atlantis's config file %s: %w", path, err)
		}
	}
	return s, nil
}

func parseFlags(args []string) (map[string]string, error) {
	flags := map[string]string{}
	for i := 0; i < len(args); i++ {
		if args[i] == "--" {
			return nil, errors.New(`"--" after "server" would hide the agent's flags from Atlantis: remove it`)
		}
		arg, ok := strings.CutPrefix(args[i], "--")
		if !ok {
			continue // Atlantis ignores other arguments
		}
		name, value, ok := strings.Cut(arg, "=")
		switch {
		case ok:
		case slices.Contains(switches, name):
			value = "true"
		case i+1 == len(args) || strings.HasPrefix(args[i+1], "--"):
			// This is also how a switch of a later Atlantis looks. Guessing could misread the next flag.
			name, _, _ = strings.Cut(name, " ")
			return nil, fmt.Errorf("the Atlantis flag --%[1]s has no value: write --%[1]s=VALUE, or --%[1]s=true for a switch", name)
		default:
			i++
			value = args[i]
		}
		if name == experiments { // a list flag adds to its earlier values
			value += "," + flags[name]
		}
		flags[name] = value
	}
	return flags, nil
}

// readConfig returns the top-level scalars of a config file, converted to text as Atlantis does.
func readConfig(path string) (map[string]string, error) {
	unmarshal := yaml.Unmarshal
	switch filepath.Ext(path) {
	case ".yaml", ".yml":
	case ".json":
		unmarshal = json.Unmarshal
	default:
		return nil, errors.New("unsupported format: use a .yaml, .yml or .json file")
	}
	data, err := readLimited(path)
	if err != nil {
		return nil, err
	}
	var doc map[string]any
	if err := unmarshal(data, &doc); err != nil {
		if line, advice := userfile.Invisible(data, func(b []byte) error { return unmarshal(b, &doc) }); line > 0 {
			return nil, fmt.Errorf("invalid syntax in line %d: %s", line, advice)
		}
		// The parser's message may quote the file.
		if line := regexp.MustCompile(`line \d+`).FindString(err.Error()); line != "" {
			return nil, fmt.Errorf("invalid syntax in %s", line)
		}
		return nil, errors.New("invalid syntax")
	}
	values := map[string]string{}
	for name, value := range doc {
		name = strings.ToLower(name)
		switch value := value.(type) {
		case bool:
			values[name] = "0"
			if value {
				values[name] = "1"
			}
		case float64:
			values[name] = strconv.FormatFloat(value, 'f', -1, 64)
		case string, int, int64, uint64:
			values[name] = fmt.Sprint(value)
		case []any, map[string]any:
			if name == experiments {
				values[name] = fmt.Sprint(value)
			}
		}
	}
	return values, nil
}

func readLimited(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, configSizeMax+1))
	if len(data) > configSizeMax {
		return nil, fmt.Errorf("it exceeds %d MiB: check that --config names the server's configuration", configSizeMax>>20)
	}
	return data, err
}

func variable(name string) string {
	return "ATLANTIS_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// lookup returns a setting and where it is from. An empty flag counts; an empty variable does not.
func (s *sources) lookup(name string) (value, origin string) {
	if value, ok := s.flags[name]; ok {
		return value, "the Atlantis flag --" + name
	}
	if value := s.env[variable(name)]; value != "" {
		return value, "the variable " + variable(name)
	}
	return s.file[name], name + " in Atlantis's config file"
}

func (s *sources) get(name string) string {
	for _, arg := range s.wrapper {
		if key, _, _ := strings.Cut(arg, "="); key == "--"+name || key == variable(name) {
			s.errs = append(s.errs, fmt.Errorf(`%s comes before "server", where the agent cannot interpret it: pass --%s after "server"`, key, name))
		}
	}
	s.used[name] = true
	value, _ := s.lookup(name)
	return value
}

func (s *sources) reject(name, why string) {
	_, origin := s.lookup(name)
	s.errs = append(s.errs, fmt.Errorf("%s %s", origin, why))
}
