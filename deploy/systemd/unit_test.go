package systemd_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const unit = "lockcluster.service"

func readFile(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// Systemd accepts the unit without a warning, and can start it at boot.
func TestSystemdAcceptsTheUnit(t *testing.T) {
	for _, program := range []string{"systemd-analyze", "systemctl"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("SKIPPED: no %s on this machine (apt-get install systemd)", program)
		}
	}
	root := t.TempDir()
	dir := filepath.Join(root, "etc", "systemd", "system")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	// The program need not be installed here.
	text := strings.Replace(readFile(t, unit), "ExecStart=/usr/local/bin/lockcluster ", "ExecStart=/bin/true ", 1)
	if err := os.WriteFile(filepath.Join(dir, unit), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("systemd-analyze", "verify", "--man=no", filepath.Join(dir, unit)).CombinedOutput(); err != nil || strings.Contains(string(out), unit) {
		t.Errorf("verify: %v\n%s", err, out)
	}
	if out, err := exec.Command("systemctl", "--root="+root, "enable", unit).CombinedOutput(); err != nil {
		t.Errorf("enable: %v\n%s", err, out)
	}
	if _, err := os.Lstat(filepath.Join(dir, "multi-user.target.wants", unit)); err != nil {
		t.Errorf("it does not start at boot: %v", err)
	}
}

// The directory that the unit makes is the one that the guide has its reader set.
func TestUnitMakesTheDataDirectoryOfTheGuide(t *testing.T) {
	made := regexp.MustCompile(`(?m)^StateDirectory=(.+)$`).FindStringSubmatch(readFile(t, unit))
	if made == nil || !strings.Contains(readFile(t, "../../docs/migration/setup.md"), "\nLOCKCLUSTER_DATA_DIR=/var/lib/"+made[1]+"\n") {
		t.Errorf("the unit makes %q", made)
	}
}

// The data directory of a new node, as the runbook has it, is one that the unit is told to make.
func TestUnitMakesTheNextDataDirectory(t *testing.T) {
	text := readFile(t, "../../docs/operations/nodes.md")
	made := regexp.MustCompile("`StateDirectory=(.+?)`").FindStringSubmatch(text)
	if made == nil || !strings.Contains(text, "`LOCKCLUSTER_DATA_DIR=/var/lib/"+made[1]+"`") {
		t.Errorf("the unit makes %q", made)
	}
}
