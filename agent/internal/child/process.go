package child

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
)

// Launch describes how to start Atlantis.
type Launch struct {
	Command, Environ []string // as given to [ReadSettings]
	Settings         Settings
	URL              string // --atlantis-url, unless the user set one
	RedisAddr        string
	RedisPassword    string
	Disk             *Disk
}

// Process is a running Atlantis with its descendants.
type Process struct {
	cmd    *exec.Cmd
	port   int
	clones []string // see clonePrefixes
	// listener is Atlantis, once it listens (Linux only). cmd may be a wrapper that stays its parent.
	listener atomic.Pointer[os.Process]
	killing  atomic.Bool
	err      error // set before exited is closed
	exited   chan struct{}
	orphaned chan struct{}
}

// Start starts Atlantis on a free port, in a session and process group of its own. On Linux,
// Atlantis is killed if the agent dies, and the agent adopts the processes that Atlantis leaves.
func Start(l Launch) (*Process, error) {
	if len(l.Command) == 0 {
		return nil, errors.New("start Atlantis: no command")
	}
	if err := becomeSupervisor(); err != nil {
		return nil, fmt.Errorf("start Atlantis: %w", err)
	}
	locks, err := l.Disk.lockWork(context.Background())
	if err != nil {
		return nil, err
	}
	defer closeAll(locks) // the child's copies keep them locked
	port, err := freePort()
	if err != nil {
		return nil, fmt.Errorf("find a port for Atlantis: %w", err)
	}
	cmd, err := l.command(port)
	if err != nil {
		return nil, err
	}
	// Shell scripts reuse the descriptors 3 to 9.
	cmd.ExtraFiles = append(make([]*os.File, 7), locks...)
	p := &Process{cmd: cmd, port: port, clones: clonePrefixes(l.Settings.DataDir), exited: make(chan struct{}), orphaned: make(chan struct{})}
	started := make(chan error)
	go p.run(started)
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start Atlantis: %w", err)
	}
	return p, nil
}

// command appends the agent's flags: the last flag overrides earlier ones, variables and the config file.
func (l Launch) command(port int) (*exec.Cmd, error) {
	redisHost, redisPort, err := net.SplitHostPort(l.RedisAddr)
	if err != nil {
		return nil, fmt.Errorf("invalid Redis address: %w", err)
	}
	args := slices.Concat(l.Command[1:], []string{
		"--port=" + strconv.Itoa(port), "--ssl-cert-file=", "--ssl-key-file=",
		"--locking-db-type=redis", "--redis-host=" + redisHost, "--redis-port=" + redisPort,
		// A wrapper may change HOME or the working directory. Atlantis must use what the agent locked.
		"--data-dir=" + l.Settings.DataDir, "--share-plan-dir=" + l.Settings.PlanDir,
	})
	if l.Settings.URL == "" && l.URL != "" {
		args = append(args, "--atlantis-url="+l.URL)
	}
	cmd := exec.Command(l.Command[0], args...)
	cmd.Env = slices.DeleteFunc(slices.Clone(l.Environ), func(entry string) bool { return strings.HasPrefix(entry, "LOCKCLUSTER_") })
	cmd.Env = append(cmd.Env, variable("redis-password")+"="+l.RedisPassword)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = processAttributes()
	return cmd, nil
}

// freePort returns a port that is free on all interfaces, where Atlantis listens.
func freePort() (int, error) {
	l, err := net.Listen("tcp", ":0")
	if err != nil {
		return 0, err
	}
	return l.Addr().(*net.TCPAddr).Port, l.Close()
}

func (p *Process) run(started chan<- error) {
	// Linux sends the parent-death signal when the thread that started the child exits.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := p.start()
	started <- err
	if err != nil {
		return
	}
	waited := make(chan struct{})
	go func() {
		p.err = p.cmd.Wait()
		close(waited)
	}()
	p.supervise(waited)
	close(p.exited)
	p.awaitOrphans()
	close(p.orphaned)
}

// Addr returns Atlantis's address, 127.0.0.1:PORT.
func (p *Process) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(p.port)) }

func (p *Process) atlantis() *os.Process {
	if listener := p.listener.Load(); listener != nil {
		return listener
	}
	return p.cmd.Process
}

// PID returns the process ID of Atlantis, or that of its wrapper until Atlantis listens.
func (p *Process) PID() int { return p.atlantis().Pid }

// Exited is closed when Atlantis has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// ExitError returns why Atlantis exited: nil for exit status 0, and while it runs.
func (p *Process) ExitError() error {
	select {
	case <-p.exited:
		return p.err
	default:
		return nil
	}
}

// Orphaned is closed when Atlantis and all its descendants are gone. A daemon among them, such as
// ssh-agent, delays this until [Process.KillAll].
func (p *Process) Orphaned() <-chan struct{} { return p.orphaned }

// Terminate sends SIGTERM to Atlantis alone, which finishes its commands and exits.
func (p *Process) Terminate() { _ = p.atlantis().Signal(syscall.SIGTERM) }

// KillAll kills Atlantis and its descendants. [Process.Orphaned] reports when they are gone.
func (p *Process) KillAll() {
	p.killing.Store(true) // awaitOrphans does the rest
	_ = p.cmd.Process.Kill()
}
