//go:build !linux

package cli

import "os/exec"

// startTied starts cmd. Only on Linux does it die with this process.
func startTied(cmd *exec.Cmd) (release func(), err error) { return func() {}, cmd.Start() }
