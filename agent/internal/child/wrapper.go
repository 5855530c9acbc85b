package child

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// WrapperAdvice is the remedy for a setting that reaches Atlantis, but not the agent.
const WrapperAdvice = `put the wrapper first, as in "WRAPPER lockcluster agent -- atlantis server", or give the agent the same setting`

// CheckWebhooks returns an error if Atlantis rejects what the agent signs.
func (c *Client) CheckWebhooks(ctx context.Context, accounts forge.Accounts) error {
	pings := accounts.Pings()
	if len(pings) == 0 { // Atlantis does not start without a forge
		return errors.New("the agent would reject every webhook: it sees no forge user such as --gh-user, although Atlantis has one: " + WrapperAdvice)
	}
	for _, w := range pings {
		answer, err := c.Deliver(ctx, accounts.Header(w), w.Body)
		if err != nil {
			return err
		}
		if answer.Code >= http.StatusBadRequest {
			return fmt.Errorf("a test webhook for %s got status %d from Atlantis: its webhook secret or forge differs from the agent's: %s", w.Forge, answer.Code, WrapperAdvice)
		}
	}
	return nil
}

func (p *Process) procFile(name string) string { return fmt.Sprintf("/proc/%d/%s", p.PID(), name) }

// CheckWrapper returns the names of the settings that the agent uses and a wrapper has changed. It fails if commands
// would bypass the agent. It finds nothing without procfs, or if the wrapper has removed its config file.
func (p *Process) CheckWrapper() (changed []string, err error) {
	list := func(name string) []string {
		content, _ := os.ReadFile(p.procFile(name))
		return strings.Split(strings.TrimSuffix(string(content), "\x00"), "\x00")
	}
	environ := list("environ")
	given, _ := readSources(p.cmd.Args, p.cmd.Env, "")
	actual, _ := readSources(list("cmdline"), environ, p.procFile("cwd")+"/")
	if given == nil || actual == nil || environ[0] == "" {
		return nil, nil
	}
	return compareSources(given, actual)
}

func compareSources(given, actual *sources) (changed []string, err error) {
	expected, found := given.settings(), actual.settings()
	actual.errs = nil
	actual.rejectUnsupported()
	if !strings.EqualFold(expected.Executable, found.Executable) {
		actual.reject("executable-name", "is changed by a wrapper, so the agent would recognize no command: "+WrapperAdvice)
	}
	if actual.get("locking-db-type") != given.get("locking-db-type") || actual.get("redis-cluster-addresses") != "" {
		actual.errs = append(actual.errs, errors.New("a wrapper gives Atlantis another locking database: remove --locking-db-type and --redis-* from it"))
	}
	for _, name := range slices.Sorted(maps.Keys(actual.used)) {
		if name != "config" && actual.get(name) != given.get(name) {
			changed = append(changed, name)
		}
	}
	// The agent's flags override these.
	for _, name := range []string{"atlantis-url", "data-dir", "port", "share-plan-dir", "ssl-cert-file"} {
		if actual.env[variable(name)] != given.env[variable(name)] || actual.file[name] != given.file[name] {
			changed = append(changed, name)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(changed))), errors.Join(actual.errs...)
}
