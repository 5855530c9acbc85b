package child

import (
	"debug/buildinfo"
	"fmt"
	"strings"
)

const (
	// TestedVersion is the Atlantis that the tests run: the one in tools/atlantis/go.mod.
	TestedVersion = "0.47.1"
	module        = "github.com/runatlantis/atlantis"
	// unversioned is what Atlantis reports unless it is a release build.
	unversioned = "dev"
)

// number returns the first word of "0.47.1 (commit: ...) (build date: ...)".
func number(version string) string {
	word, _, _ := strings.Cut(version, " ")
	return strings.TrimPrefix(word, "v")
}

// Tested reports whether the tests have run with a result of [Process.Version].
func Tested(version string) bool { return number(version) == TestedVersion }

// CheckVersion returns an error unless Atlantis is v0.47 or later, or a development build.
func (s Status) CheckVersion() error {
	var major, minor int
	version := number(s.Version)
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	if version == unversioned || err == nil && (major > 0 || minor >= 47) {
		return nil
	}
	return fmt.Errorf("unsupported Atlantis version %q: the agent requires v0.47 or later: upgrade Atlantis", version)
}

// Version returns the version that Atlantis reports. One built by "go install" reports none, but its binary has it.
func (p *Process) Version(s Status) string {
	if number(s.Version) != unversioned {
		return s.Version
	}
	for _, binary := range []string{p.procFile("exe"), p.cmd.Path} {
		info, err := buildinfo.ReadFile(binary)
		if err == nil && info.Main.Path == module && info.Main.Sum != "" {
			return number(info.Main.Version)
		}
	}
	return s.Version
}
