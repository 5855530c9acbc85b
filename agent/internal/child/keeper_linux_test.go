package child

import (
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/proctree"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// tunnels is the start of a step that leaves daemons. Each writes its ID to a file, and runs while that exists.
const tunnels = `echo 'echo $$ >$1; while [ -e $1 ]; do sleep 0.1; done' >tunnel
nohup sh tunnel nohup >/dev/null 2>&1 &
setsid sh tunnel setsid >/dev/null 2>&1 &
(sh tunnel forked >/dev/null 2>&1 &)
`

func expectTunnels(t *testing.T, dir string, want bool) {
	t.Helper()
	for _, name := range []string{"nohup", "setsid", "forked"} {
		if got := exists(readPID(t, dir+"/"+name)); got != want {
			t.Errorf("tunnel %s exists: %t", name, got)
		}
	}
}

// The agent exits right after KillAll.
func TestTunnelsDoNotSurviveAStop(t *testing.T) {
	p, dir := startStandIn(t, commands()["wrapped"], tunnels)
	expectTunnels(t, dir, true)
	p.Terminate()
	await(t, p.Exited())
	p.KillAll()
	expectTunnels(t, dir, false)
}

// After a crash of Atlantis, the agent waits for Terraform but not for its tunnels.
func TestTunnelsEndWithTheLastStep(t *testing.T) {
	p, dir := startStandIn(t, commands()["direct"], tunnels+untilGo)
	readPID(t, dir+"/step")
	check(t, syscall.Kill(p.PID(), syscall.SIGKILL))
	await(t, p.Exited())
	expectTunnels(t, dir, true)
	writeFile(t, dir+"/go", "")
	await(t, p.Orphaned())
	expectTunnels(t, dir, false)
}

// A killed agent's step keeps its output, its tunnels and the directory until it ends. Then the next agent starts.
func TestTunnelsOfAKilledAgent(t *testing.T) {
	const apply = untilGo + `seq 100000 && echo 1 >state`
	for name, step := range map[string]string{
		"plain":             apply,
		"redirected":        `exec >/dev/null 2>&1; ` + apply,
		"in the background": `sh -c '` + apply + `' &`,
		"beside a daemon whose output has no reader": `(sh tunnel piped 2>&1 &) | true; ` + apply,
	} {
		t.Run(name, func(t *testing.T) {
			s := Settings{DataDir: t.TempDir()}
			clone := s.DataDir + "/repos/acme/infra/1/default"
			check(t, os.MkdirAll(clone, 0o700))
			const wrapper = `(while [ -e "$DIR" ]; do sleep 0.1; done) & exec "$@"`
			agent := exec.CommandContext(t.Context(), os.Args[0], "sh", "-c", wrapper, "sh", os.Args[0], "server")
			agent.Env = []string{"PATH=" + os.Getenv("PATH"), "ROLE=agent", "DIR=" + s.DataDir, "STEP=cd " + clone + "; " + tunnels + step}
			r, w, err := os.Pipe() // every process inherits it, so it is no step's output
			check(t, err)
			defer closeAll([]*os.File{r, w})
			agent.ExtraFiles = append(make([]*os.File, 20), w)
			check(t, agent.Start())
			readPID(t, clone+"/step")
			expectTunnels(t, clone, true)
			atlantis := readPID(t, s.DataDir+"/atlantis")
			check(t, agent.Process.Kill())
			_ = agent.Wait()
			testutil.WaitFor(t, patience, func() bool { return !exists(atlantis) })
			expectRefusal(t, &workLock, s, "still in use")
			expectTunnels(t, clone, true)
			writeFile(t, clone+"/go", "")
			openDisk(t, s)
			readPID(t, clone+"/state")
			expectTunnels(t, clone, false)
		})
	}
}

// A hung step does not keep the directory forever.
func TestStepsEndAtTheStopTimeout(t *testing.T) {
	s := Settings{DataDir: t.TempDir()}
	env := []string{"PATH=" + os.Getenv("PATH"), "ROLE=atlantis", "DIR=" + s.DataDir, "STEP=" + untilGo}
	p := start(t, Launch{Command: commands()["direct"], Environ: env, Settings: s, RedisAddr: "127.0.0.1:1", Disk: openDisk(t, s), StopTimeout: pollInterval})
	step := readPID(t, s.DataDir+"/step")
	p.Terminate()
	await(t, p.Orphaned())
	if exists(step) {
		t.Error("the step still runs")
	}
}

// awaitScan waits until the keeper has seen the running steps.
func awaitScan(t *testing.T, p *Process) {
	t.Helper()
	keeper := proctree.Process{PID: p.tree.Members()[0].Parent}
	testutil.WaitFor(t, patience, func() bool {
		held := pipes{}
		for _, d := range descriptors(keeper) {
			held[d.target] = true
		}
		return !slices.ContainsFunc(descriptors(proctree.Process{PID: p.PID()}), func(d descriptor) bool { return d.readable && d.isPipe() && !held[d.target] })
	})
}

// A step that writes at the moment of Atlantis's death gets no SIGPIPE.
func TestOutputSurvivesAKilledAtlantis(t *testing.T) {
	p, dir := startStandIn(t, commands()["direct"], `echo $$ >step; while kill -0 $PPID; do echo; done; echo 1 >state`)
	readPID(t, dir+"/step")
	awaitScan(t, p)
	check(t, syscall.Kill(p.PID(), syscall.SIGKILL))
	await(t, p.Orphaned())
	readPID(t, dir+"/state")
}
