package e2e

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// TestRollingUpgrade replaces the nodes of the last release with a lower level one by one under load, as docs/UPGRADING.md
// says. No node halts, the states stay equal, and no acknowledged lock is lost.
func TestRollingUpgrade(t *testing.T) {
	testutil.Long(t)
	releases := slices.DeleteFunc(testutil.Releases(), func(r testutil.Release) bool { return r.Level == command.LevelMax })
	old := releases[len(releases)-1].Binary(t)
	c := Setup{Nodes: 3, Server: old}.Start(t)
	run := func(args ...string) error {
		_, err := c.Run(t.Context(), args...)
		return err
	}
	const key = "acme/unleased/./default/"
	for _, args := range [][]string{{"cluster", "feature", "enable", "enhanced-timeouts"}, {"locks", "acquire", key, "--owner", "ci"}} {
		testutil.WaitFor(t, time.Minute, func() error { return run(args...) })
	}
	load := StartLoad(t, c, 16, uint64(testutil.Seed(t)))

	// serve has leader decide a stored refusal, and load until the nodes have compared their states.
	serve := func(leader *Node) {
		t.Helper()
		c.WaitServing(t)
		c.makeLeader(t, leader)
		testutil.WaitFor(t, time.Minute, func() error {
			if err := run("locks", "extend", key, "--owner", "ci"); err == nil || !strings.Contains(err.Error(), "no lease") {
				return errors.Join(errors.New("want the refusal of a lock without a lease"), err)
			}
			return nil
		})
		c.passCheckpoint(t)
		load.NextRound()
	}
	n1, n2, n3 := c.All[0], c.All[1], c.All[2]
	serve(n1)
	n3.restartAs(t, c.bin)
	serve(n3)
	n3.restartAs(t, old) // the way back is open while a member runs the release
	serve(n1)
	n3.restartAs(t, c.bin)
	c.WaitServing(t)
	n2.restartAs(t, c.bin)
	serve(n1)
	n1.restartAs(t, c.bin)
	serve(n2)
	load.Audit(t, c)
	for _, n := range c.All {
		if log, err := os.ReadFile(n.log); err != nil || n.ended() || strings.Contains(string(log), "node halts") {
			t.Errorf("%s has halted; %v", n.ID, err)
		}
	}

	// The level has risen: the release does not start, and leaves the data usable.
	n3.restartAs(t, old)
	testutil.WaitFor(t, time.Minute, func() error {
		if !n3.ended() {
			return errors.New("the release runs on the data of this build")
		}
		return nil
	})
	n3.command = []string{c.bin}
	n3.Start(t)
	c.WaitServing(t)
	c.sameState(t)
}

// restartAs stops the node gracefully and starts another program on its data.
func (n *Node) restartAs(t *testing.T, program string) {
	t.Helper()
	n.terminate(t)
	n.command = []string{program}
	n.Start(t)
}

// terminate sends SIGTERM and requires a clean exit.
func (n *Node) terminate(t *testing.T) {
	t.Helper()
	if n.ended() {
		t.Fatalf("%s has stopped by itself", n.ID)
	}
	n.Signal(syscall.SIGTERM)
	select {
	case <-n.end:
	case <-time.After(time.Minute):
		t.Fatalf("%s does not stop", n.ID)
	}
	if !n.cmd.ProcessState.Success() {
		t.Fatalf("%s: %v", n.ID, n.cmd.ProcessState)
	}
}

func (c *Nodes) makeLeader(t *testing.T, n *Node) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		if c.Leader(t) == n {
			return nil
		}
		_, err := c.Run(t.Context(), "cluster", "transfer-leader", n.ID)
		return errors.Join(fmt.Errorf("%s does not lead yet", n.ID), err)
	})
}

// passCheckpoint waits until every node has applied so many entries that a checkpoint, at which a node
// with another state halts, was among them.
func (c *Nodes) passCheckpoint(t *testing.T) {
	t.Helper()
	const entries = 1500 // a checkpoint comes every 1000
	var goal uint64
	testutil.WaitFor(t, 3*time.Minute, func() error {
		s, err := c.Status(t.Context())
		if err != nil {
			return err
		}
		if goal == 0 {
			for _, m := range s.Members {
				goal = max(goal, m.AppliedIndex+entries)
			}
		}
		for _, m := range s.Members {
			if m.AppliedIndex < goal {
				return fmt.Errorf("%s is at entry %d of %d", m.ID, m.AppliedIndex, goal)
			}
		}
		return nil
	})
}
