package proc

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Process is a running child. Its output goes to a log file.
type Process struct {
	Name    string
	LogPath string

	cmd  *exec.Cmd
	done chan struct{}
	err  error // why it ended; read only after done is closed
}

// spawn starts commands on one thread that lives as long as the benchmark: the
// kernel ties the death signal to the thread that made the child, not to the
// process (golang/go#27505).
var spawn = sync.OnceValue(func() chan<- func() {
	work := make(chan func())
	go func() {
		runtime.LockOSThread()
		for f := range work {
			f()
		}
	}()
	return work
})

// Start runs the program at path; its output is appended to dir/name.log.
func Start(name, dir, path string, args ...string) (*Process, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, fmt.Errorf("make the directory of %s: %w", name, err)
	}
	p := &Process{Name: name, LogPath: filepath.Join(dir, name+".log"), done: make(chan struct{})}
	log, err := os.OpenFile(p.LogPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the log of %s: %w", name, err)
	}
	defer log.Close()
	p.cmd = exec.Command(path, args...)
	p.cmd.Dir = dir
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.Env = cleanEnv(os.Environ())
	p.cmd.SysProcAttr = sysProcAttr()
	started := make(chan error)
	spawn() <- func() { started <- p.cmd.Start() }
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	go func() {
		p.err = p.cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

// cleanEnv leaves out the variables that would configure a child behind our
// back.
func cleanEnv(env []string) []string {
	var kept []string
	for _, kv := range env {
		if !bytes.HasPrefix([]byte(kv), []byte("ETCD_")) && !bytes.HasPrefix([]byte(kv), []byte("LOCKCLUSTER_")) {
			kept = append(kept, kv)
		}
	}
	return kept
}

// PID returns the child's process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Exited is closed when the child has ended.
func (p *Process) Exited() <-chan struct{} { return p.done }

// Err tells how the child ended, or nil while it runs. The end of the child's
// log is part of it.
func (p *Process) Err() error {
	select {
	case <-p.done:
		return fmt.Errorf("%s has ended (%v); its last words:\n%s", p.Name, p.err, p.LogTail(16<<10))
	default:
		return nil
	}
}

// Stop asks the child to end, and kills it when grace has passed. Stopping an
// ended child does nothing.
func (p *Process) Stop(grace time.Duration) error {
	select {
	case <-p.done:
		return nil
	default:
	}
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop %s: %w", p.Name, err)
	}
	select {
	case <-p.done:
		return nil
	case <-time.After(grace):
	}
	if err := p.Kill(); err != nil {
		return err
	}
	return fmt.Errorf("%s did not stop within %v and was killed", p.Name, grace)
}

// Kill ends the child at once, without notice, and waits until it is gone.
func (p *Process) Kill() error {
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill %s: %w", p.Name, err)
	}
	<-p.done
	return nil
}

// LogTail returns the last n bytes of the child's log.
func (p *Process) LogTail(n int64) string {
	f, err := os.Open(p.LogPath)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > n {
		_, _ = f.Seek(-n, 2)
	}
	buf := make([]byte, n)
	read, _ := f.Read(buf)
	return string(buf[:read])
}

// StopAll stops processes at the same time.
func StopAll(ps []*Process, grace time.Duration) error {
	errs := make([]error, len(ps))
	var wg sync.WaitGroup
	for i, p := range ps {
		wg.Go(func() { errs[i] = p.Stop(grace) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Ports are taken from below Linux's ephemeral range, so that no outgoing connection takes
// one before its child listens on it, and from below those of the main module's tests.
const (
	portFirst = 10000
	portCount = 10000
)

var (
	portOffset = rand.Int64N(portCount) // keeps processes apart
	portsTried atomic.Int64
)

// FreeAddrs returns n loopback addresses that nobody listens on. It is safe for concurrent use.
func FreeAddrs(n int) ([]string, error) {
	addrs := make([]string, 0, n)
	for tries := 1; len(addrs) < n; tries++ {
		addr := fmt.Sprintf("127.0.0.1:%d", portFirst+(portOffset+portsTried.Add(1))%portCount)
		l, err := net.Listen("tcp", addr)
		if err == nil {
			_ = l.Close() // it was only a test
			addrs = append(addrs, addr)
		} else if tries >= portCount {
			return nil, fmt.Errorf("find a free port: %w", err)
		}
	}
	return addrs, nil
}
