package child

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster/internal/proctree"
)

const (
	keeperName = "keeper-of-agent"
	// keeperInterval is the time between the keeper's scans.
	keeperInterval = 250 * time.Millisecond
	// reapTimeout allows for a killed Atlantis to close its pipes and leave its children to the keeper.
	reapTimeout = 5 * time.Second
)

func init() { proctree.Keep(keeperName, keep) }

// keeper is the process between the agent and Atlantis. When either has died, it waits for what Atlantis would have waited
// for: its steps, and the end of their output. Only then are daemons killed, because Terraform may need a tunnel to write its state.
type keeper struct {
	tree     *proctree.Tree
	port     int
	clones   clones
	atlantis *proctree.Process // nil until it listens
	// daemons are the processes that Atlantis was not waiting for at the last scan.
	daemons map[proctree.Process]bool
	// spares are unused read ends of Atlantis's pipes. When it dies, they save the writers from SIGPIPE until drainPipes.
	spares []*os.File
}

func (l Launch) keeperArgs(port int) []string {
	return []string{strconv.Itoa(port), l.StopTimeout.String(), l.Settings.DataDir}
}

func keep(tree *proctree.Tree, abandoned <-chan struct{}, args []string) {
	port, _ := strconv.Atoi(args[0])
	timeout, _ := time.ParseDuration(args[1])
	k := &keeper{tree: tree, port: port, clones: clonePrefixes(args[2])}
	for running := true; running; k.scan() {
		select {
		case <-abandoned:
			running = false
		case <-tree.Exited():
			running = false
		case <-time.After(keeperInterval):
		}
	}
	k.killAtlantis()
	k.awaitSteps(timeout)
}

// scan records what cannot be found out after Atlantis has died.
func (k *keeper) scan() {
	if k.atlantis == nil {
		k.atlantis = findListener(k.tree.Members(), k.port)
		if k.atlantis == nil {
			return
		}
		proctree.Tie(k.atlantis.PID) // in case the keeper is killed
	}
	var others []proctree.Process
	for queue := k.tree.Roots(); len(queue) > 0; queue = queue[1:] {
		if p := queue[0].Process; p != *k.atlantis {
			others, queue = append(others, p), append(queue, p.Children()...)
		}
	}
	read := pipes{}
	var spares []*os.File
	for _, d := range descriptors(*k.atlantis) {
		if d.readable && d.isPipe() {
			read[d.target], spares = true, append(spares, d.reopen())
		}
	}
	daemons := map[proctree.Process]bool{}
	for _, p := range others {
		daemons[p] = k.daemons[p] || !writesTo(p, read)
	}
	if k.atlantis.Running() { // otherwise its pipes are missing, and its steps are among the others
		k.daemons, k.spares, spares = daemons, spares, k.spares
	}
	closeAll(spares)
}

// killAtlantis kills Atlantis and its wrapper, and waits until they are gone.
func (k *keeper) killAtlantis() {
	if k.atlantis != nil {
		k.atlantis.Signal(syscall.SIGKILL)
	}
	k.tree.SignalCommand(syscall.SIGKILL)
	for deadline := time.Now().Add(reapTimeout); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		select {
		case <-k.tree.Exited():
			if k.atlantis == nil || !k.atlantis.Exists() {
				return
			}
		default:
		}
	}
}

// awaitSteps returns when only daemons are left. Without procfs, every process counts as a step.
func (k *keeper) awaitSteps(timeout time.Duration) {
	members := k.tree.Members()
	outputs := drainPipes(members)
	var steps []proctree.Process
	for _, s := range members {
		if k.daemons[s.Process] {
			for _, d := range descriptors(s.Process) {
				delete(outputs, d.target)
			}
		} else if s.Parent == os.Getpid() && k.mayUseClone(s.PID) {
			steps = append(steps, s.Process)
		}
	}
	working := func() bool {
		for _, ended := range outputs {
			if !ended.Load() {
				return true
			}
		}
		return !proctree.Exact() || slices.ContainsFunc(steps, proctree.Process.Exists)
	}
	for begun := time.Now(); working() && (timeout == 0 || time.Since(begun) < timeout); {
		select {
		case <-k.tree.Done():
			return
		case <-time.After(pollInterval):
		}
	}
}

// mayUseClone is false for what a wrapper has started, and true for another user's process, which cannot be inspected.
func (k *keeper) mayUseClone(pid int) bool {
	_, err := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid))
	return errors.Is(err, fs.ErrPermission) || k.clones.of(pid) != ""
}
