package atlantistest

import "syscall"

// processAttributes starts a process group, and kills its leader if the test binary dies.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
