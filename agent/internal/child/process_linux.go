package child

import (
	"errors"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// becomeSupervisor makes the agent the parent of Atlantis's orphans. It also makes the agent
// non-dumpable: code from pull requests runs as the same user, and could otherwise read the cluster
// token from the agent's environment or memory through procfs.
func becomeSupervisor() error {
	return errors.Join(unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0))
}

func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}

// sessions holds the session ID of each Process that has descendants, so that none reaps another's.
var sessions = struct {
	sync.Mutex
	ids map[int]bool
}{ids: map[int]bool{}}

func (p *Process) start() error {
	sessions.Lock()
	defer sessions.Unlock()
	err := p.cmd.Start()
	if err == nil {
		sessions.ids[p.cmd.Process.Pid] = true
	}
	return err
}

// family returns the started process and its descendants, parents first, and reaps the orphans
// among them that have exited. An orphan is a child of the agent outside the agent's session:
// waiting for any child would take exit statuses from other users of os/exec.
func (p *Process) family() []proc {
	sessions.Lock()
	defer sessions.Unlock()
	all := listProcs()
	self, leader := os.Getpid(), p.cmd.Process.Pid
	own, _ := unix.Getsid(0)
	var family []proc
	for _, c := range all {
		if c.parent == self && c.session != own && (c.session == leader || !sessions.ids[c.session]) {
			family = append(family, c)
			if c.zombie && c.pid != leader {
				_, _ = unix.Wait4(c.pid, nil, unix.WNOHANG, nil)
			}
		}
	}
	for i := 0; i < len(family); i++ {
		for _, c := range all {
			if c.parent == family[i].pid {
				family = append(family, c)
			}
		}
	}
	return family
}

// supervise reaps orphans until Atlantis has exited, and then takes over its pipes.
func (p *Process) supervise(waited <-chan struct{}) {
	children := make(chan os.Signal, 1)
	signal.Notify(children, syscall.SIGCHLD)
	defer signal.Stop(children)
	search := time.NewTicker(2 * pollInterval)
	defer search.Stop()
	release := func() {}
	for {
		select {
		case <-children:
			p.family()
		case <-search.C:
			if pid := findListener(p.family(), p.port); pid != 0 {
				search.Stop()
				release = p.tie(pid)
			}
		case <-waited:
			release()
			if !p.killing.Load() {
				drainPipes(p.family())
			}
			return
		}
	}
}

// tie makes Atlantis die with the agent even behind a wrapper. The parent-death signal reaches only
// a wrapper that forks, such as dumb-init in the official image, and one that changes the user clears
// it. So each end of a pipe is set to send SIGKILL to Atlantis when the other end closes.
// The returned function kills Atlantis, in case only the wrapper has exited.
func (p *Process) tie(pid int) (release func()) {
	atlantis, _ := os.FindProcess(pid) // never fails on Unix
	var ends []*os.File
	if r, w, err := os.Pipe(); err == nil {
		ends = []*os.File{r, w}
	}
	for _, end := range ends {
		fd := end.Fd()
		_, _ = unix.FcntlInt(fd, unix.F_SETOWN, pid)
		_, _ = unix.FcntlInt(fd, unix.F_SETSIG, int(unix.SIGKILL))
		_, _ = unix.FcntlInt(fd, unix.F_SETFL, unix.O_ASYNC)
	}
	p.listener.Store(atlantis)
	return func() {
		_ = atlantis.Kill()
		closeAll(ends)
		if pid == p.cmd.Process.Pid {
			return
		}
		// Its pipes have a reader until it is gone.
		for deadline := time.Now().Add(time.Second); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			if !slices.ContainsFunc(p.family(), func(c proc) bool { return c.pid == pid }) {
				return
			}
		}
	}
}

// awaitOrphans returns when no descendant is left. A scan cannot miss them all: each has an
// ancestor that is the agent's child, and stays in procfs until the agent reaps it.
func (p *Process) awaitOrphans() {
	for family := p.family(); len(family) > 0; family = p.family() {
		for _, c := range family {
			// Only children are killed, because their IDs cannot be reused yet. Theirs are adopted next.
			if p.killing.Load() && c.parent == os.Getpid() && !c.zombie {
				_ = unix.Kill(c.pid, unix.SIGKILL)
			}
		}
		time.Sleep(pollInterval)
	}
	sessions.Lock()
	defer sessions.Unlock()
	delete(sessions.ids, p.cmd.Process.Pid)
}
