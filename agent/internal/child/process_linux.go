package child

import "golang.org/x/sys/unix"

// hideMemory makes the agent non-dumpable: code from pull requests runs as the same user, and could otherwise read the
// cluster token from the agent's environment or memory through procfs.
func hideMemory() error { return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }
