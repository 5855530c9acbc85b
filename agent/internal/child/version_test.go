package child

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

func TestOnlyThePinnedVersionIsTested(t *testing.T) {
	for file, pin := range map[string]string{
		"tools/atlantis/go.mod": module + " v", "deploy/helm/values.yaml": "tag: v", "deploy/compose/replica.Dockerfile": "atlantis:v",
	} {
		content, err := os.ReadFile(filepath.Join(testutil.Root(), file))
		if err != nil || !strings.Contains(string(content), pin+TestedVersion) {
			t.Errorf("%s does not pin v%s (error: %v)", file, TestedVersion, err)
		}
	}
	for version, want := range map[string]bool{TestedVersion + " (commit: a)": true, "v" + TestedVersion: true, TestedVersion + "0": false, "dev": false, "": false} {
		if Tested(version) != want {
			t.Errorf("%q: want %t", version, want)
		}
	}
}

func TestDurableStorageIsRefused(t *testing.T) {
	config := writeFile(t, t.TempDir()+"/c.yaml", "experiments: [other, durable-storage]\n")
	for flags, want := range map[string]bool{
		"--experiments=durable-storage": true, "--experiments other,durable-storage": true, "--experiments=durable-storage --experiments=other": true,
		"--config=" + config: true, "--experiments=other": false,
	} {
		_, err := ReadSettings(strings.Fields("atlantis server --data-dir=/data "+flags), nil)
		if (err != nil) != want || want && !strings.Contains(err.Error(), "durable-storage") {
			t.Errorf("%s: %v", flags, err)
		}
	}
}

func TestHugeConfigIsRefused(t *testing.T) {
	config := writeFile(t, t.TempDir()+"/c.yaml", "")
	if err := os.Truncate(config, 1<<30); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSettings([]string{"atlantis", "server", "--config", config}, nil); err == nil || !strings.Contains(err.Error(), "exceeds 1 MiB") {
		t.Errorf("got %v", err)
	}
}
