//go:build !linux

package atlantistest

import "syscall"

// processAttributes starts a process group.
func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
