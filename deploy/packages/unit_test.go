package packages_test

import (
	"os"
	"regexp"
	"testing"
)

// The package provides the settings file that the unit reads, with the data directory that the unit creates.
func TestPackageMatchesTheUnit(t *testing.T) {
	find := func(path, pattern string) string {
		text, err := os.ReadFile(path)
		match := regexp.MustCompile("(?m)" + pattern).FindSubmatch(text)
		if match == nil {
			t.Fatalf("%s has no %s (error: %v)", path, pattern, err)
		}
		return string(match[1])
	}
	const unit = "../systemd/lockcluster.service"
	for _, pair := range [][2]string{
		{find("nfpm.yaml", `src: lockcluster\.env, dst: (\S+),`), find(unit, `^EnvironmentFile=(.+)`)},
		{find("lockcluster.env", `^LOCKCLUSTER_DATA_DIR=(.+)`), "/var/lib/" + find(unit, `^StateDirectory=(.+)`)},
	} {
		if pair[0] != pair[1] {
			t.Errorf("the package has %s, the unit %s", pair[0], pair[1])
		}
	}
}
