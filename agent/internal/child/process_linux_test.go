package child

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/proctree"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const patience = time.Minute

// TestMain lets the test binary stand in for Atlantis and for the agent. Both work in $DIR.
func TestMain(m *testing.M) {
	var err error
	switch os.Getenv("ROLE") {
	case "atlantis":
		err = standInAtlantis()
	case "agent":
		err = standInAgent()
	default:
		os.Exit(m.Run())
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// standInAtlantis listens, and runs $STEP with its output in a pipe.
func standInAtlantis() error {
	flags, err := parseFlags(os.Args[2:])
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", "127.0.0.1:"+flags["port"])
	if err != nil {
		return err
	}
	defer l.Close()
	if _, err := exec.Command("sh", "-c", `cd "$DIR"; echo $PPID >atlantis; `+os.Getenv("STEP")).CombinedOutput(); err != nil {
		return err
	}
	time.Sleep(patience)
	return errors.New("not stopped")
}

func standInAgent() error {
	s := Settings{DataDir: os.Getenv("DIR")}
	d, err := OpenDisk(context.Background(), s, slog.Default())
	if err != nil {
		return err
	}
	p, err := Start(Launch{Command: os.Args[1:], Environ: append(os.Environ(), "ROLE=atlantis"), Settings: s, RedisAddr: "127.0.0.1:1", Disk: d})
	for deadline := time.Now().Add(patience); err == nil && time.Now().Before(deadline); time.Sleep(pollInterval) {
		if p.listener.Load() != nil {
			err = os.WriteFile(s.DataDir+"/supervised", []byte(strconv.Itoa(p.PID())), 0o600)
		}
	}
	return err
}

// commands returns the stand-in's command, alone and behind a wrapper that stays its parent.
func commands() map[string][]string {
	return map[string][]string{
		"direct":  {os.Args[0], "server"},
		"wrapped": {"sh", "-c", `"$@"; exit`, "sh", os.Args[0], "server"},
	}
}

func start(t *testing.T, l Launch) *Process {
	t.Helper()
	p, err := Start(l)
	check(t, err)
	t.Cleanup(func() {
		p.KillAll()
		await(t, p.Orphaned())
	})
	return p
}

func startStandIn(t *testing.T, command []string, step string) (*Process, string) {
	t.Helper()
	s := Settings{DataDir: t.TempDir()}
	env := []string{"PATH=" + os.Getenv("PATH"), "ROLE=atlantis", "DIR=" + s.DataDir, "STEP=" + step}
	p := start(t, Launch{Command: command, Environ: env, Settings: s, RedisAddr: "127.0.0.1:1", Disk: openDisk(t, s)})
	atlantis := readPID(t, s.DataDir+"/atlantis")
	testutil.WaitFor(t, patience, func() bool { return p.PID() == atlantis })
	return p, s.DataDir
}

func await(t *testing.T, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(patience):
		t.Fatal("timed out")
	}
}

func readPID(t *testing.T, file string) (pid int) {
	t.Helper()
	testutil.WaitFor(t, patience, func() (err error) {
		data, _ := os.ReadFile(file)
		pid, err = strconv.Atoi(strings.TrimSpace(string(data)))
		return err
	})
	return pid
}

func exists(pid int) bool { return syscall.Kill(pid, 0) == nil }

// untilGo is a step that waits for the file "go", or for the test's directory to be deleted.
const untilGo = `echo $$ >step; while [ -e step ] && [ ! -e go ]; do sleep 0.02; done; `

func TestStartOverridesTheUsersSettings(t *testing.T) {
	s := Settings{DataDir: t.TempDir()}
	p := start(t, Launch{
		Command:  []string{"sh", "-c", `echo "$@" >"$DIR/args"; env >"$DIR/env"; exit 3`, "sh", "server", "--port=1", "--ssl-cert-file=c"},
		Environ:  []string{"DIR=" + s.DataDir, "LOCKCLUSTER_TOKEN=t", "PATH=" + os.Getenv("PATH"), "ATLANTIS_REDIS_PASSWORD="},
		Settings: s, URL: "http://agent", RedisAddr: "127.0.0.1:7", RedisPassword: "hush", Disk: openDisk(t, s),
	})
	await(t, p.Orphaned())
	if exit, ok := errors.AsType[proctree.ExitError](p.ExitError()); !ok || exit.ExitStatus() != 3 {
		t.Errorf("ExitError: %v", p.ExitError())
	}
	args, _ := os.ReadFile(s.DataDir + "/args")
	flags, err := parseFlags(strings.Fields(string(args)))
	check(t, err)
	if "127.0.0.1:"+flags["port"] != p.Addr() || flags["ssl-cert-file"] != "" || flags["redis-port"] != "7" ||
		flags["atlantis-url"] != "http://agent" || strings.Contains(string(args), "hush") {
		t.Errorf("arguments: %s", args)
	}
	if env, _ := os.ReadFile(s.DataDir + "/env"); strings.Contains(string(env), "LOCKCLUSTER_") || !strings.Contains(string(env), "ATLANTIS_REDIS_PASSWORD=hush\n") {
		t.Errorf("environment: %s", env)
	}
}

func TestStartOfAMissingProgram(t *testing.T) {
	d := openDisk(t, Settings{DataDir: t.TempDir()})
	if _, err := Start(Launch{Command: []string{"/missing/atlantis", "server"}, RedisAddr: "127.0.0.1:1", Disk: d}); !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
}

func TestOrphansFinishTheirWork(t *testing.T) {
	for name, command := range commands() {
		t.Run(name, func(t *testing.T) {
			// More output than a pipe holds, and a pipe between two orphans that must stay theirs.
			p, dir := startStandIn(t, command, `(`+untilGo+`seq 100000 >&2 && seq 100000) | wc -l >lines`)
			step := readPID(t, dir+"/step")
			awaitScan(t, p)
			p.Terminate()
			await(t, p.Exited())
			select {
			case <-p.Orphaned():
				t.Fatal("Orphaned is closed while a step runs")
			default:
			}
			writeFile(t, dir+"/go", "")
			await(t, p.Orphaned())
			if lines := readPID(t, dir+"/lines"); lines != 100000 || exists(step) {
				t.Fatalf("%d lines; the step exists: %t", lines, exists(step))
			}
		})
	}
}

func TestOrphansAreReapedWhileAtlantisRuns(t *testing.T) {
	p, dir := startStandIn(t, commands()["direct"], `sh -c '`+untilGo+`' >/dev/null 2>&1 &`)
	step := readPID(t, dir+"/step")
	testutil.WaitFor(t, patience, func() bool {
		return slices.ContainsFunc(p.tree.Roots(), func(c proctree.Status) bool { return c.PID == step })
	})
	writeFile(t, dir+"/go", "")
	testutil.WaitFor(t, patience, func() bool { return !exists(step) })
}

func TestKillAllReachesOtherSessions(t *testing.T) {
	bystander, _ := startStandIn(t, commands()["direct"], "")
	for name, command := range commands() {
		t.Run(name, func(t *testing.T) {
			p, dir := startStandIn(t, command, `setsid sh -c '`+untilGo+`' & wait`)
			step, atlantis := readPID(t, dir+"/step"), p.PID()
			p.KillAll()
			await(t, p.Orphaned())
			if exists(step) || exists(atlantis) || !exists(bystander.PID()) {
				t.Fatalf("the step exists: %t; Atlantis: %t; another Atlantis: %t", exists(step), exists(atlantis), exists(bystander.PID()))
			}
		})
	}
}

func TestKilledAgent(t *testing.T) {
	all := commands()
	if exec.Command("setpriv", "--pdeathsig", "clear", "true").Run() == nil {
		all["parent-death signal cleared"] = []string{"setpriv", "--pdeathsig", "clear", os.Args[0], "server"}
	}
	for name, command := range all {
		t.Run(name, func(t *testing.T) {
			s := Settings{DataDir: t.TempDir()}
			agent := exec.CommandContext(t.Context(), os.Args[0], command...)
			agent.Env = []string{"PATH=" + os.Getenv("PATH"), "ROLE=agent", "DIR=" + s.DataDir, "STEP=" + untilGo}
			check(t, agent.Start())
			readPID(t, s.DataDir+"/step")
			atlantis := readPID(t, s.DataDir+"/atlantis")
			testutil.WaitFor(t, patience, func() bool { return readPID(t, s.DataDir+"/supervised") == atlantis })
			check(t, agent.Process.Kill())
			_ = agent.Wait()
			testutil.WaitFor(t, patience/2, func() bool { return !exists(atlantis) })
			expectRefusal(t, &workLock, s, "still in use by processes of an earlier Atlantis")
			writeFile(t, s.DataDir+"/go", "")
			openDisk(t, s)
		})
	}
}
