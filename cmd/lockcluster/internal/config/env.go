package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/internal/nearest"
)

const envPrefix = "LOCKCLUSTER_"

// envOthers are variables with our prefix that are no settings of a node: the
// client commands read them, and a node that replaces itself.
var envOthers = []string{
	envPrefix + "ENDPOINTS", envPrefix + "TIMEOUT", envPrefix + "TOKEN_FILE", envPrefix + "CA_FILE", envPrefix + "RESTARTS",
}

// envTests matches variables that the project's own tests read.
var envTests = regexp.MustCompile("^" + envPrefix + "(SEED$|ATLANTIS$|NEED_|TEST_|E2E_|RACE_|WIRE_)")

// readEnv returns the settings that the environment holds, and the file that
// LOCKCLUSTER_CONFIG names.
func readEnv(environ []string) (v values, file string, err error) {
	v = values{}
	for _, entry := range environ {
		name, text, _ := strings.Cut(entry, "=")
		if !strings.HasPrefix(name, envPrefix) || slices.Contains(envOthers, name) {
			continue
		}
		if name == envPrefix+"CONFIG" {
			file = text
			continue
		}
		s := byEnv(name)
		switch {
		case s != nil && text == "":
			// Compose files pass variables on that are not set: empty is unset.
		case s != nil:
			if err := v.set(s, text); err != nil {
				return nil, "", fmt.Errorf("environment variable %s: %w", name, err)
			}
		case envTests.MatchString(name), bridge.IsOfService(entry):
		default:
			return nil, "", fmt.Errorf("environment variable %s: unknown setting, did you mean %s?", name, nearest.Of(name, envNames()))
		}
	}
	return v, file, nil
}

// byEnv returns the setting that an environment variable sets, nil if there is none.
func byEnv(name string) (s *pflag.Flag) {
	known.VisitAll(func(f *pflag.Flag) {
		if envOf(f) == name {
			s = f
		}
	})
	return s
}

func envNames() []string {
	names := []string{envPrefix + "CONFIG"}
	known.VisitAll(func(f *pflag.Flag) { names = append(names, envOf(f)) })
	return names
}

// envOf returns the name of a setting's environment variable.
func envOf(s *pflag.Flag) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
}
