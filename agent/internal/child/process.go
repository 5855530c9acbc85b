package child

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster/internal/proctree"
)

// Launch describes how to start Atlantis.
type Launch struct {
	Command, Environ []string // as given to [ReadSettings]
	Settings         Settings
	URL              string // --atlantis-url, unless the user set one
	RedisAddr        string
	RedisPassword    string
	Disk             *Disk
	// StopTimeout is how long a step may outlive Atlantis or the agent; 0 for no limit.
	StopTimeout time.Duration
}

// Process is a running Atlantis with its descendants.
type Process struct {
	cmd    *exec.Cmd // only its description: the keeper starts it
	tree   *proctree.Tree
	port   int
	clones clones
	// listener is Atlantis, once it listens (Linux only). The command may be a wrapper that stays its parent.
	listener atomic.Pointer[proctree.Process]
}

// Start starts Atlantis on a free port, in a session of its own and under a [keeper].
func Start(l Launch) (*Process, error) {
	if len(l.Command) == 0 {
		return nil, errors.New("start Atlantis: no command")
	}
	if err := hideMemory(); err != nil {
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
	tree, err := proctree.Start(cmd, proctree.Session, keeperName, l.keeperArgs(port)...)
	if err != nil {
		return nil, fmt.Errorf("start Atlantis: %w", err)
	}
	p := &Process{cmd: cmd, tree: tree, port: port, clones: clonePrefixes(l.Settings.DataDir)}
	go p.search()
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

// search looks for the listener until the command exits.
func (p *Process) search() {
	for proctree.Exact() && !p.Visible() {
		select {
		case <-p.Exited():
			return
		case <-time.After(2 * pollInterval):
			p.listener.Store(findListener(p.tree.Members(), p.port))
		}
	}
}

// Addr returns Atlantis's address, 127.0.0.1:PORT.
func (p *Process) Addr() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(p.port)) }

// PID returns the process ID of Atlantis, or that of its wrapper until Atlantis listens.
func (p *Process) PID() int {
	if atlantis := p.listener.Load(); atlantis != nil {
		return atlantis.PID
	}
	return p.tree.Command().PID
}

// Exited is closed when Atlantis, or its wrapper, has exited.
func (p *Process) Exited() <-chan struct{} { return p.tree.Exited() }

// ExitError returns why Atlantis exited: nil for exit status 0, and while it runs.
func (p *Process) ExitError() error { return p.tree.Err() }

// Orphaned is closed when Atlantis and its steps have exited, and its daemons have been killed.
func (p *Process) Orphaned() <-chan struct{} { return p.tree.Done() }

// Terminate sends SIGTERM to Atlantis alone, which finishes its commands and exits. A wrapper might not forward it.
func (p *Process) Terminate() {
	if atlantis := cmp.Or(p.listener.Load(), findListener(p.tree.Members(), p.port)); atlantis != nil {
		atlantis.Signal(syscall.SIGTERM)
		return
	}
	p.tree.SignalCommand(syscall.SIGTERM)
}

// KillAll kills Atlantis and its descendants, and waits until they are gone.
func (p *Process) KillAll() { p.tree.Kill() }
