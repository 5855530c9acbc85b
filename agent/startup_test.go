package agent_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// launched is an agent that is not expected to serve plain HTTP.
type launched struct {
	cmd  *exec.Cmd
	log  string
	done chan struct{} // closed when it has exited
}

func (f *fleet) launch(argv []string, env ...string) *launched {
	f.t.Helper()
	out, err := os.CreateTemp(f.t.TempDir(), "agent")
	if err != nil {
		f.t.Fatal(err)
	}
	defer out.Close()
	l := &launched{cmd: exec.CommandContext(f.t.Context(), argv[0], argv[1:]...), log: out.Name(), done: make(chan struct{})}
	l.cmd.Env, l.cmd.Stdout, l.cmd.Stderr = append(f.Env(), env...), out, out
	l.cmd.SysProcAttr = testutil.DieWithParent()
	if err := l.cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	go func() {
		_ = l.cmd.Wait()
		close(l.done)
	}()
	f.t.Cleanup(func() {
		if <-l.done; f.t.Failed() {
			f.t.Logf("output of %s:\n%s", argv[2], l.output())
		}
	})
	return l
}

func (l *launched) output() string {
	out, _ := os.ReadFile(l.log)
	return string(out)
}

// expectFailure waits for the agent to fail with that text, and returns its exit status.
func (l *launched) expectFailure(t testing.TB, text string) int {
	t.Helper()
	select {
	case <-l.done:
	case <-time.After(patience):
		t.Fatalf("the agent is still running, want %q", text)
	}
	if l.cmd.ProcessState.Success() || !strings.Contains(l.output(), text) {
		t.Errorf("the agent ended with %s, want a failure with %q", l.cmd.ProcessState, text)
	}
	return l.cmd.ProcessState.ExitCode()
}

func TestConflictingSettingsAreRefused(t *testing.T) {
	for want, c := range map[string]struct {
		agent.Config
		flag string
	}{
		"--redis-host":              {flag: "--redis-host=127.0.0.1"},
		"ATLANTIS_LOCKING_DB_TYPE":  {Config: agent.Config{Environ: []string{"ATLANTIS_LOCKING_DB_TYPE=boltdb"}}},
		"redis-db":                  {flag: "--config=" + writeTemp(t, "config.yaml", "redis-db: 3\n")},
		"conflicts with Atlantis's": {Config: agent.Config{Listen: "127.0.0.1:4141"}, flag: "--port=4142"},
		"set both or neither":       {flag: "--ssl-cert-file=cert.pem"},
		"--name":                    {Config: agent.Config{Name: "a/b"}},
		"--grace":                   {Config: agent.Config{Grace: time.Second}},
		"--advertise":               {Config: agent.Config{Advertise: ":4141"}},
		"--namespace":               {Config: agent.Config{Cluster: agent.Cluster{Namespace: "a b"}}},
	} {
		c.Command = append([]string{"atlantis", "server", "--data-dir=" + t.TempDir()}, strings.Fields(c.flag)...)
		if c.Name == "" {
			c.Name = "a"
		}
		if err := agent.Run(t.Context(), c.Config); !errors.Is(err, lockcluster.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an invalid setting with %q", err, want)
		}
	}
}

// The test binary stands in for an old Atlantis.
func TestOldAtlantisIsRefused(t *testing.T) {
	testutil.Long(t)
	const variable = "OLD_ATLANTIS_VERSION"
	if version := os.Getenv(variable); version != "" {
		port := os.Args[slices.IndexFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "--port=") })]
		server := http.Server{Addr: strings.Replace(port, "--port=", "127.0.0.1:", 1), ReadHeaderTimeout: patience}
		server.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `{"shutting_down":false,"in_progress_operations":0,"version":%q}`, version)
		})
		t.Fatal(server.ListenAndServe())
	}
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	argv := f.argv("a", testutil.FreeAddr(t))
	at := slices.Index(argv, atlantistest.Binary(t))
	argv = slices.Replace(argv, at, at+1, self, "-test.run=^"+t.Name()+"$")
	f.launch(argv, variable+"=0.46.2 (commit: none)").expectFailure(t, `unsupported Atlantis version "0.46.2"`)
	if out := f.run("replicas", "list"); !strings.Contains(out, "no replica is running") {
		t.Errorf("the refused replica is registered:\n%s", out)
	}
}

func TestAgentFailsWithoutItsNameOrItsAtlantis(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	r := f.start("a")
	f.atlantisFlags = []string{"--data-dir=" + f.DataDir("other")}
	f.launch(f.argv("a", testutil.FreeAddr(t))).expectFailure(t, "give each replica its own --name")
	f.atlantisFlags = []string{"--checkout-strategy=neither"}
	f.launch(f.argv("b", testutil.FreeAddr(t))).expectFailure(t, "start Atlantis")
	f.Open("a").Expect("Plan made")

	r.signalAtlantis(t, syscall.SIGKILL)
	testutil.WaitFor(t, patience, r.Exited)
	if code := r.ExitCode(); code != 1 || !strings.Contains(r.Output(), "the Atlantis process has exited") {
		t.Errorf("exit status %d, want 1 and the reason", code)
	}
}
