package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

const pollInterval = 50 * time.Millisecond

// dirLock is a lock file in the agent's folder of a directory.
type dirLock struct {
	file string
	wait time.Duration
	held string // completes "DIR ..." if the wait ends
}

var (
	// agentLock is held by the agent. A dying predecessor releases it within moments.
	agentLock = dirLock{"agent.lock", 5 * time.Second, "is in use by another agent: replicas that share a directory " +
		"overwrite each other's plans: give each replica its own volume"}
	// workLock is held by Atlantis and by every process that inherits its descriptors, so it
	// outlives both Atlantis and the agent while Terraform runs.
	workLock = dirLock{"work.lock", time.Minute, "is still in use by processes of an earlier Atlantis, such as Terraform: " +
		"let them finish or stop them (fuser lists those that hold " + ownFolder + "/work.lock), then start the agent again"}
)

// acquire returns the locked file. It calls waiting once if the lock is held.
func (l dirLock) acquire(ctx context.Context, dir folder, waiting func()) (*os.File, error) {
	f, err := dir.own.Root().OpenFile(l.file, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", dir.path, err)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, l.wait, fmt.Errorf("%s %s", dir.path, l.held))
	defer cancel()
	for first := true; ; first = false {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", dir.path, err), f.Close())
		}
		if first {
			waiting()
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(context.Cause(ctx), f.Close())
		case <-time.After(pollInterval):
		}
	}
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close() // nothing was written
	}
}
