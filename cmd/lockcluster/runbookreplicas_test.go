package main

import (
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const replicasGuide = "../../docs/BOLTDB-TO-REPLICAS.md"

// The guide's commands keep locks and open plans on the way to two replicas, and back.
func TestGuideToReplicas(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	g := newGuide(t)
	g.start("a")
	g.SendTo(g.processes["a"].URL)
	var pulls []*atlantistest.Pull
	for _, project := range []string{"a", "b", "c"} {
		p := g.Open(project)
		p.Expect("Ran Plan")
		pulls = append(pulls, p)
	}
	plans := g.Ran(atlantistest.Plan)

	g.follow("1. Create the agents' credentials")
	g.expectRefusalWithoutImport()
	g.follow("2. Stop Atlantis and import its locks")
	g.follow("3. Start the first replica")
	g.follow("4. Start the second replica")
	g.SendTo(g.processes["b"].URL)
	pulls[0].Comment("atlantis apply").Expect("Apply complete")
	if now := g.Ran(atlantistest.Plan); !slices.Equal(now, plans) {
		t.Fatalf("planned %q, want only %q", now, plans)
	}
	rival := g.Open("b")
	rival.Expect("held by pull request #2", "is queued") // dev has the queue on
	rival.Comment("atlantis unlock").Expect("unlocked")
	later := g.Open("d") // b owns it
	later.Expect("Ran Plan")
	pulls[2].Close().Expect("Locks and plans deleted")

	g.follow("The way back")
	g.SendTo(g.processes["a"].URL)
	if locks, err := g.processes["a"].Locks(); err != nil || !slices.Equal(locks, []string{"a#1", "b#2", "d#5"}) {
		t.Fatalf("the locks after the way back are %q (error: %v)", locks, err)
	}
	pulls[1].Comment("atlantis apply").Expect("Apply complete")
	later.Comment("atlantis apply")
	for !strings.Contains(later.Reply(), "Apply complete") {
		t.Log("skipped a comment about the move to a")
	}
	g.ExpectApplied(pulls[0].Change("a"), pulls[1].Change("b"), later.Change("d"))
	if len(g.blocks) > 0 {
		t.Errorf("line %d of the guide was not executed", g.blocks[0].line)
	}
}

// guide is a reader with two machines, a and b, each with the service atlantis.
type guide struct {
	*atlantistest.Rig
	t         *testing.T
	reader    *reader
	blocks    []runbookBlock               // not executed yet
	machines  map[string]map[string]string // the variables of each
	processes map[string]*atlantistest.Process
}

func newGuide(t *testing.T) *guide {
	t.Helper()
	nodes := startDev(t, "--secure", "--nodes", "1", "--base-port", freeBasePort(t, 1))
	g := &guide{
		Rig: atlantistest.New(t, atlantistest.Options{Projects: []string{"a", "b", "c", "d"}}), t: t,
		reader:   newNodeReader(t, func(string) string { return "127.0.0.1" }),
		machines: map[string]map[string]string{}, processes: map[string]*atlantistest.Process{},
	}
	r := g.reader
	r.perNode = nil
	r.vars = map[string]string{
		"LOCKCLUSTER_ENDPOINTS": nodes.endpoints(), "LOCKCLUSTER_CLUSTER_KEY_FILE": filepath.Join(nodes.DataDir, "cluster.key"),
		"RUN_AS": strconv.Itoa(os.Getuid()),
	}
	for _, name := range []string{"a", "b"} {
		g.addMachine(name)
	}
	g.write(filepath.Join(r.dir, "bin", "hostname"), "#!/bin/sh\necho $SYSTEMCTL_NODE\n")
	maps.Copy(r.vars, g.machines["a"]) // each machine's exports override them
	g.blocks = readRunbook(t, replicasGuide)
	r.setAsTold(t, g.blocks)
	g.blocks = slices.DeleteFunc(g.blocks, func(b runbookBlock) bool { return b.kind == "set" })
	r.service = g.systemctl
	r.serveSystemctl(t)
	return g
}

func (g *guide) addMachine(name string) {
	addr, etc := testutil.FreeAddr(g.t), g.t.TempDir()
	g.machines[name] = map[string]string{"ETC": etc, "DATA": g.DataDir(name), "UNIT": filepath.Join(etc, "unit"), "URL": "http://" + addr}
	var exports, config strings.Builder
	for variable, value := range g.machines[name] {
		fmt.Fprintf(&exports, "export %s=%q\n", variable, value)
	}
	g.write(filepath.Join(g.reader.dir, "bin", "exports"+name), exports.String())
	_, port, _ := net.SplitHostPort(addr)
	for _, flag := range append(g.Flags(g.DataDir(name)), "--port="+port) {
		key, value, _ := strings.Cut(strings.TrimPrefix(flag, "--"), "=")
		fmt.Fprintf(&config, "%s: %q\n", key, value)
	}
	g.write(filepath.Join(etc, "server.yaml"), config.String())
}

func (g *guide) write(path, content string) {
	g.t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
		g.t.Fatal(err)
	}
}

// follow executes the next blocks, which must be those of a section.
func (g *guide) follow(section string) {
	g.t.Helper()
	if len(g.blocks) == 0 || g.blocks[0].section != section {
		g.t.Fatalf("the guide does not continue with %q", section)
	}
	for ; len(g.blocks) > 0 && g.blocks[0].section == section; g.blocks = g.blocks[1:] {
		if g.reader.execute(g.t, g.blocks[0]); g.t.Failed() {
			g.t.FailNow()
		}
	}
}

func (g *guide) systemctl(verb, machine string) error {
	switch verb {
	case "start":
		g.start(machine)
	case "stop":
		g.processes[machine].Signal(syscall.SIGTERM)
		testutil.WaitFor(g.t, commandTimeout, g.processes[machine].Exited)
	case "daemon-reload", "disable":
	default:
		return fmt.Errorf("systemctl %s: not known", verb)
	}
	return nil
}

// start starts a machine's service: Atlantis alone, or what the guide's drop-in file says.
func (g *guide) start(machine string) {
	vars, env := g.machines[machine], g.Env()
	argv := []string{"atlantis", "server", "--config", filepath.Join(vars["ETC"], "server.yaml")}
	dropIn, _ := os.ReadFile(filepath.Join(vars["UNIT"], "agent.conf"))
	for line := range strings.Lines(string(dropIn)) {
		switch key, value, _ := strings.Cut(line, "="); key {
		case "ExecStart":
			argv = strings.Fields(strings.Replace(value, " agent ", " agent --stop-delay=0 ", 1))
		case "Environment":
			env = append(env, strings.Fields(value)...)
		}
	}
	programs := map[string]string{"lockcluster": binary, "atlantis": atlantistest.Binary(g.t)}
	for i, word := range argv {
		if path, ok := programs[word]; ok {
			argv[i] = path
		}
	}
	g.processes[machine] = g.Start(machine, strings.TrimPrefix(vars["URL"], "http://"), argv, env)
}

// expectRefusalWithoutImport starts an agent with --adopt too early. It would serve Atlantis without its locks.
func (g *guide) expectRefusalWithoutImport() {
	g.t.Helper()
	out, code := g.reader.run(g.t, "a", "systemctl stop atlantis\ntimeout 50 env "+strings.Join(quoteAll(g.Env()), " ")+" "+
		binary+" agent --name a --adopt -- "+atlantistest.Binary(g.t)+" server --config $ETC/server.yaml")
	if code != 1 || !strings.Contains(out, "lockcluster import") {
		g.t.Fatalf("--adopt before the import: exit code %d, want 1 and advice to import:\n%s", code, out)
	}
}

func quoteAll(words []string) (quoted []string) {
	for _, word := range words {
		quoted = append(quoted, "'"+strings.ReplaceAll(word, "'", `'\''`)+"'")
	}
	return quoted
}
