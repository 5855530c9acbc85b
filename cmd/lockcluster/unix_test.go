package main

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// shell runs a script in dir, with the command under test on its PATH and the node as its endpoint.
func (s *serverRun) shell(t *testing.T, dir, script string) answer {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-c", script)
	var stdout, stderr strings.Builder
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &stdout, &stderr
	cmd.Env = append(testutil.Environ(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"), "LOCKCLUSTER_ENDPOINTS="+s.grpc)
	if err := cmd.Run(); cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return answer{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// "-" is a standard stream or is rejected; it never becomes a file. Only regular files are replaced.
func TestOutputFiles(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	s := startServer(t, serverArguments(t, filepath.Join(t.TempDir(), "n1"))...)
	s.waitServing(t)
	lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc).want(t, 0, "acquired")
	const save, export = "lockcluster cluster snapshot save ", "lockcluster export --to boltdb:a.db && "
	for _, c := range []struct {
		name, script string
		code         int
		want         string
	}{
		{"save", save + "- >f 2>/dev/null && lockcluster cluster snapshot inspect f -o json", 0, `"locks": 1`},
		{"inspect", save + "- 2>/dev/null | lockcluster cluster snapshot inspect - -o json", 0, `"locks": 1`},
		{"truncated", save + "f && head -c -9 f | lockcluster cluster snapshot restore - --yes", 1, "not a sound backup"},
		{"restore", save + "f && cat f | lockcluster cluster snapshot restore - --yes", 0, "restored 1 lock"},
		{"full disk", save + "- >/dev/full", 1, "no space left"},
		{"named pipe", "mkfifo special && " + save + "--force special", 1, "not a regular file"},
		{"symbolic link", "touch f && ln -s f special && " + save + "--force special", 1, "not a regular file"},
		{"keygen", "lockcluster keygen -", 0, "lockcluster-key-"},
		{"report", "lockcluster migration report --html - | tail -n 2", 0, "</html>"},
		{"export", "lockcluster export --to boltdb:-", 2, "standard output"},
		{"repaired file", export + "lockcluster locks validate --from boltdb:a.db --to boltdb:-", 2, "standard output"},
		{"repaired directory", export + "lockcluster locks validate --from boltdb:a.db --repair -", 2, "standard output"},
		{"import backup", export + "lockcluster import --from boltdb:a.db --backup -", 2, "standard output"},
		{"quarantine", export + "lockcluster import --from boltdb:a.db --quarantine-dir -", 2, "standard output"},
		{"token", "lockcluster user add ci --role client --out -", 0, "lockcluster-token-"},
		{"command after --", "lockcluster locks acquire a/b/./default/ --owner ci -- ci/jobs/prod/go.sh", 2, "runs no command"},
		{"path as key", "lockcluster locks acquire ./ci/jobs/prod/go.sh --owner ci", 2, "file path"},
		{"key after --", "lockcluster locks acquire --owner ci -- -a/b/./default/", 0, "acquired"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			s.shell(t, dir, c.script).want(t, c.code, c.want)
			if _, err := os.Lstat(filepath.Join(dir, "-")); err == nil {
				t.Error(`created a file named "-"`)
			}
			if info, err := os.Lstat(filepath.Join(dir, "special")); err == nil && info.Mode()&fs.ModeType == 0 {
				t.Error("replaced a special file")
			}
		})
	}
}

// A node survives SIGHUP and the loss of its log's reader.
func TestServerSurvivesHangup(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	arguments := serverArguments(t, filepath.Join(t.TempDir(), "n1"))
	for name, script := range map[string]string{"log is read": `exec "$0" "$@"`, "log is not read": `exec "$0" "$@" 2> >(head -n 1)`} {
		t.Run(name, func(t *testing.T) {
			s := startServerAs(t, exec.Command("bash", append([]string{"-c", script, binary}, arguments...)...), arguments...)
			s.waitServing(t)
			if err := s.cmd.Process.Signal(syscall.SIGHUP); err != nil {
				t.Fatal(err)
			}
			lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc).want(t, 0, "token")
			if code := s.stop(t, syscall.SIGTERM); code != 0 {
				t.Errorf("exit code %d", code)
			}
			if name == "log is read" && !strings.Contains(s.log.String(), "SIGHUP ignored") {
				t.Error("the signal was not logged")
			}
		})
	}
}

// A command that follows a stream survives SIGHUP under nohup, and fails on it otherwise.
func TestFollowersAndHangup(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	keyFile := filepath.Join(t.TempDir(), "cluster.key")
	lockclusterCommand(t, "keygen", keyFile).want(t, 0, "")
	s := startServer(t, append(serverArguments(t, filepath.Join(t.TempDir(), "n1")),
		"--cluster-key-file", keyFile, "--enhanced-locking-feature-flags-event-streaming")...)
	where, locks := []string{"--endpoints", s.grpc, "--cluster-key-file", keyFile}, 0
	// waitFollowing takes new locks until the follower has printed one of them.
	waitFollowing := func(t *testing.T, follower *serverRun) {
		t.Helper()
		marker := fmt.Sprintf("a/after%d/", locks)
		testutil.WaitFor(t, startTimeout, func() bool {
			select {
			case <-follower.end:
				t.Fatalf("ended with %s", follower.cmd.ProcessState)
			case <-time.After(50 * time.Millisecond):
			}
			locks++
			lockclusterCommand(t, append([]string{"locks", "acquire", fmt.Sprintf("%s./w%d/", marker, locks), "--pull", "1"}, where...)...)
			return strings.Contains(follower.log.String(), marker)
		})
	}
	testutil.WaitFor(t, startTimeout, func() bool { return lockclusterCommand(t, append([]string{"locks", "list"}, where...)...).code == 0 })
	t.Run("import", func(t *testing.T) {
		source := "boltdb:" + filepath.Join(t.TempDir(), "atlantis.db")
		lockclusterCommand(t, append([]string{"export", "--to", source}, where...)...).want(t, 0, "")
		follower := startServerAs(t, exec.Command("env", append([]string{"--default-signal=HUP", binary, "import", "--follow", "--from", source}, where...)...))
		testutil.WaitFor(t, startTimeout, func() bool { return strings.Contains(follower.log.String(), "started:") })
		if code := follower.stop(t, syscall.SIGHUP); code != 1 || !strings.Contains(follower.log.String(), "no longer followed") {
			t.Errorf("exit code %d after SIGHUP", code)
		}
	})
	for _, words := range [][]string{{"audit", "--follow"}, {"locks", "watch"}} {
		t.Run(words[0]+" under nohup", func(t *testing.T) {
			follower := startServerAs(t, exec.Command("nohup", append(append([]string{binary}, words...), where...)...))
			waitFollowing(t, follower)
			if err := follower.cmd.Process.Signal(syscall.SIGHUP); err != nil {
				t.Fatal(err)
			}
			waitFollowing(t, follower)
			if code := follower.stop(t, syscall.SIGTERM); code != 0 {
				t.Errorf("exit code %d after SIGTERM", code)
			}
		})
		t.Run(words[0], func(t *testing.T) {
			// The tests themselves may run under nohup.
			follower := startServerAs(t, exec.Command("env", append(append([]string{"--default-signal=HUP", binary}, words...), where...)...))
			waitFollowing(t, follower)
			if code := follower.stop(t, syscall.SIGHUP); code != 1 || !strings.Contains(follower.log.String(), "go on with --after") {
				t.Errorf("exit code %d after SIGHUP", code)
			}
		})
	}
}
