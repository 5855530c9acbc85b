//go:build !linux

package testutil

import "syscall"

// DieWithParent returns the attributes of a process that must not outlive the test binary. Only Linux can ensure that.
func DieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }
