//go:build !linux

package proctree

import "syscall"

func becomeKeeper() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

// Tie needs Linux.
func Tie(int) {}
