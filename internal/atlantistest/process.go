package atlantistest

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

var buildAtlantis = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("LOCKCLUSTER_ATLANTIS"); path != "" {
		return path, nil
	}
	var stderr strings.Builder
	cmd := exec.Command("go", "-C", filepath.Join(testutil.Root(), "tools", "atlantis"), "tool", "-n", "atlantis")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("build Atlantis: %w\n%s", err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
})

// Binary returns the path of the stock Atlantis binary, which is built once into Go's build cache.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := buildAtlantis()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// RedisFlags returns the flags that keep Atlantis's locks in the Redis server at HOST:PORT.
func RedisFlags(addr string) []string {
	host, port, _ := net.SplitHostPort(addr)
	return []string{"--locking-db-type=redis", "--redis-host=" + host, "--redis-port=" + port}
}

// Process is Atlantis, or a program that runs Atlantis and serves its pages.
type Process struct {
	Name string
	URL  string // http://HOST:PORT
	PID  int

	log    string
	done   chan struct{} // closed when the process has exited
	code   int           // set before done is closed
	paused atomic.Bool
}

// StartAtlantis starts Atlantis with additional flags and directs webhooks to it. Without flags it
// keeps its locks in BoltDB. Every call uses the data directory "atlantis", so a second call after
// [Process.Kill] is a restart.
func (r *Rig) StartAtlantis(flags ...string) *Process {
	r.t.Helper()
	addr := testutil.FreeAddr(r.t)
	_, port, _ := net.SplitHostPort(addr)
	argv := []string{Binary(r.t), "server", "--port=" + port, "--atlantis-url=http://" + addr}
	p := r.Start("atlantis", addr, slices.Concat(argv, r.Flags(r.DataDir("atlantis")), flags), r.Env())
	r.SendTo(p.URL)
	return p
}

// Start runs a command in a process group of its own, and waits until Atlantis's /status answers at addr.
func (r *Rig) Start(name, addr string, argv, env []string) *Process {
	r.t.Helper()
	out, err := os.CreateTemp(r.dir, name+"-*.log")
	r.check(err)
	defer out.Close()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = r.dir, out, out
	cmd.Env = append(slices.Clip(env), "RIG_PROCESS="+filepath.Base(out.Name()))
	cmd.SysProcAttr = processAttributes()
	r.check(cmd.Start())
	p := &Process{Name: name, URL: "http://" + addr, PID: cmd.Process.Pid, log: out.Name(), done: make(chan struct{})}
	go func() {
		_ = cmd.Wait()
		p.code = cmd.ProcessState.ExitCode()
		close(p.done)
	}()
	r.mu.Lock()
	r.processes = append(r.processes, p)
	r.mu.Unlock()
	testutil.WaitFor(r.t, patience, func() error {
		if p.Exited() {
			r.t.Fatalf("%s exited during start-up: %s", name, cmd.ProcessState)
		}
		_, err := p.operations()
		return err
	})
	return p
}

// Signal sends a signal to the process, but not to its children.
func (p *Process) Signal(sig syscall.Signal) {
	if sig == syscall.SIGSTOP || sig == syscall.SIGCONT {
		p.paused.Store(sig == syscall.SIGSTOP)
	}
	if !p.Exited() {
		_ = syscall.Kill(p.PID, sig)
	}
}

// Kill sends SIGKILL to the process group and waits for the process to exit.
func (p *Process) Kill() {
	if !p.Exited() {
		_ = syscall.Kill(-p.PID, syscall.SIGKILL)
	}
	<-p.done
}

// Exited reports whether the process has exited.
func (p *Process) Exited() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// ExitCode waits for the process to exit and returns its status, or -1 after a signal.
func (p *Process) ExitCode() int {
	<-p.done
	return p.code
}

// Output returns what the process has written to stdout and stderr.
func (p *Process) Output() string {
	out, _ := os.ReadFile(p.log)
	return string(out)
}

var httpClient = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// getJSON decodes the response of one of Atlantis's routes.
func (p *Process) getJSON(path string, into any) error {
	resp, err := httpClient.Get(p.URL + path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s of %s: %s", path, p.Name, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

// operations returns the number of commands that Atlantis is running.
func (p *Process) operations() (int, error) {
	var status struct {
		InProgress int `json:"in_progress_operations"`
	}
	err := p.getJSON("/status", &status)
	return status.InProgress, err
}

// Locks returns the locks that Atlantis lists, sorted, each as PROJECT#PULL.
func (p *Process) Locks() ([]string, error) {
	var list struct {
		Locks []struct{ ProjectRepoPath, PullID string }
	}
	err := p.getJSON("/api/locks", &list)
	var locks []string
	for _, lock := range list.Locks {
		locks = append(locks, lock.ProjectRepoPath+"#"+lock.PullID)
	}
	slices.Sort(locks)
	return locks, err
}

// WaitIdle waits until the only running commands are those stopped at a [Hold]. It ignores
// processes that have exited or were paused with [Process.Signal].
func (r *Rig) WaitIdle() {
	r.t.Helper()
	r.mu.Lock()
	processes := slices.Clone(r.processes)
	r.mu.Unlock()
	testutil.WaitFor(r.t, patience, func() error {
		for _, p := range processes {
			if p.Exited() || p.paused.Load() {
				continue
			}
			n, err := p.operations()
			if err != nil {
				return err
			}
			if held := r.held(p); n > held {
				return fmt.Errorf("%d commands are running on %s, %d of them held", n, p.Name, held)
			}
		}
		return nil
	})
}
