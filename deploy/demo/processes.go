package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"
)

const (
	patience     = 2 * time.Minute
	stopTimeout  = 30 * time.Second
	pollInterval = 200 * time.Millisecond
	logTail      = 2000 // bytes
)

// processes are the demo's servers, with a temporary directory for all their files.
type processes struct {
	dir     string
	env     []string // inherits only PATH, so that no setting or proxy of the user applies
	running []*process
}

type process struct {
	*os.Process
	name, log string
	exited    chan struct{}
}

func newProcesses() (*processes, error) {
	dir, err := os.MkdirTemp("", "lockcluster-demo-")
	env := []string{"PATH=" + dir + ":" + os.Getenv("PATH"), "HOME=" + dir, "TMPDIR=" + dir, "GIT_CONFIG_NOSYSTEM=1"}
	return &processes{dir: dir, env: env}, err
}

// start starts a program in a process group of its own, so that a Ctrl-C reaches only the demo.
func (ps *processes) start(name, program string, args ...string) error {
	log, err := os.Create(filepath.Join(ps.dir, name+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = ps.dir, ps.env, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	p := &process{Process: cmd.Process, name: name, log: log.Name(), exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait()
		close(p.exited)
	}()
	ps.running = append(ps.running, p)
	return nil
}

var atlantisPID = regexp.MustCompile(`"atlantis_pid":(\d+)`)

// kill kills an agent and its Atlantis, as the failure of their machine would.
func (ps *processes) kill(name string) {
	i := slices.IndexFunc(ps.running, func(p *process) bool { return p.name == name })
	ps.running[i].kill()
	ps.running = slices.Delete(ps.running, i, i+1)
}

func (p *process) kill() {
	log, _ := os.ReadFile(p.log)
	_ = p.Kill()
	if found := atlantisPID.FindSubmatch(log); found != nil { // only on Linux does it die with the agent
		pid, _ := strconv.Atoi(string(found[1]))
		_ = syscall.Kill(-pid, syscall.SIGKILL)
	}
	<-p.exited
}

// await waits until done returns true. It fails if a process exits.
func (ps *processes) await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for !done() {
		for _, p := range ps.running {
			select {
			case <-p.exited:
				return fmt.Errorf("wait for %s: process %q has exited", what, p.name)
			default:
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		case <-time.After(pollInterval):
		}
	}
	return nil
}

func (ps *processes) printLogs() {
	for _, p := range ps.running {
		log, _ := os.ReadFile(p.log)
		fmt.Fprintf(os.Stderr, "\nThe log of %q ends with:\n%s", p.name, log[max(0, len(log)-logTail):])
	}
}

// close stops the processes, the nodes last, and deletes the directory.
func (ps *processes) close() error {
	for _, p := range slices.Backward(ps.running) {
		_ = p.Signal(syscall.SIGTERM)
		select {
		case <-p.exited:
		case <-time.After(stopTimeout):
			p.kill()
		}
	}
	return os.RemoveAll(ps.dir)
}
