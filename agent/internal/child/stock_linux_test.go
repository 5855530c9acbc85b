package child

import (
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func TestSwitchesMatchAtlantis(t *testing.T) {
	testutil.Long(t)
	help, err := exec.Command(atlantistest.Binary(t), "server", "--help").CombinedOutput()
	check(t, err)
	want := []string{"help"}
	for _, match := range regexp.MustCompile(`(?m)^ +--([a-z-]+) *$`).FindAllSubmatch(help, -1) {
		want = append(want, string(match[1]))
	}
	if slices.Sort(want); !slices.Equal(switches, want) {
		t.Fatalf("got %q, want %q", switches, want)
	}
}

func TestKilledAtlantisLeavesCompleteState(t *testing.T) {
	testutil.Long(t)
	if _, err := exec.LookPath("terraform"); err != nil || os.Getenv("LOCKCLUSTER_TERRAFORM") == "stand-in" {
		t.Skip("Terraform is not installed or not selected")
	}
	rig := atlantistest.New(t, atlantistest.Options{})
	// Atlantis would fail to listen with the config file's settings.
	config := writeFile(t, t.TempDir()+"/config.yaml", "port: 1\nssl-cert-file: /missing\nssl-key-file: /missing\ncheckout-strategy: merge\n")
	// The wrapper stays Atlantis's parent, and replaces the agent's Redis front with BoltDB.
	command := slices.Concat([]string{"sh", "-c", `"$@" --locking-db-type=boltdb --log-level=error; exit`, "sh", atlantistest.Binary(t), "server", "--config", config}, rig.Flags(rig.DataDir("a")))
	s, err := ReadSettings(command, rig.Env())
	check(t, err)
	disk := openDisk(t, s)
	p := start(t, Launch{Command: command, Environ: rig.Env(), Settings: s, RedisAddr: "127.0.0.1:1", Disk: disk})
	client := NewClient(p.Addr())
	idle := func() bool {
		status, err := client.Status(t.Context())
		return err == nil && status.InProgress == 0 && status.CheckVersion() == nil
	}
	testutil.WaitFor(t, patience, idle)
	rig.SendTo("http://" + p.Addr())
	pull := rig.Open("a")
	pull.Expect("Ran Plan")
	testutil.WaitFor(t, patience, idle)
	clone := s.DataDir + "/repos/" + atlantistest.RepoName + "/1/default"
	head, err := exec.Command("git", "-C", clone, "rev-parse", "HEAD^2").Output()
	check(t, err)
	if heads, err := disk.Heads(atlantistest.RepoName, pull.Number); err != nil || strings.Join(heads, " ")+"\n" != string(head) {
		t.Errorf("Heads: got %q, %v; want %s", heads, err, head)
	}

	hold := rig.Hold(atlantistest.Apply, "a")
	pull.Comment("atlantis apply")
	hold.Wait()
	awaitScan(t, p)
	check(t, syscall.Kill(p.PID(), syscall.SIGKILL))
	await(t, p.Exited())
	check(t, disk.Close())
	expectRefusal(t, &workLock, s, "still in use by processes of an earlier Atlantis")
	hold.Release()
	await(t, p.Orphaned())

	data, err := os.ReadFile(clone + "/a/terraform.tfstate")
	check(t, err)
	var state struct {
		Resources []struct{ Instances []struct{ Status string } }
	}
	if json.Unmarshal(data, &state) != nil || len(state.Resources) != 1 || len(state.Resources[0].Instances) != 1 || state.Resources[0].Instances[0].Status != "" {
		t.Fatalf("incomplete state: %q", data)
	}
}
