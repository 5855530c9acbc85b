//go:build !linux

package child

import (
	"syscall"
	"time"
)

// Without procfs and subreapers, Atlantis's descendants are its process group.

func becomeSupervisor() error { return nil }

func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

func (p *Process) start() error { return p.cmd.Start() }

func (p *Process) supervise(waited <-chan struct{}) { <-waited }

func (p *Process) awaitOrphans() {
	for group := -p.cmd.Process.Pid; syscall.Kill(group, 0) == nil; time.Sleep(pollInterval) {
		if p.killing.Load() {
			_ = syscall.Kill(group, syscall.SIGKILL)
		}
	}
}

// Workers needs procfs.
func (p *Process) Workers() []Worker { return nil }

// Interrupt needs procfs.
func (w Worker) Interrupt() (signalled int) { return 0 }
