package e2e

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// stopped reports that a thread of a process still runs.
func stopped(pid int) error {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	if err != nil || len(threads) == 0 {
		return fmt.Errorf("process %d has no threads: %w", pid, err)
	}
	for _, path := range threads {
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if _, state, _ := strings.Cut(string(b), ") "); !strings.HasPrefix(state, "T") {
			return fmt.Errorf("%s: %.1s", path, state)
		}
	}
	return nil
}

// A user who was removed changes and reads nothing more, also through a node that has not heard of it yet.
func TestRemovedUserIsServedByNoNode(t *testing.T) {
	testutil.Long(t)
	s, setup := prepareSecured(t)
	s.Nodes = setup.Start(t)
	certs, err := auth.Open(auth.Options{KeyFile: s.keyFile("admin")})
	if err != nil {
		t.Fatal(err)
	}
	behind := s.All[0]
	if behind == s.Leader(t) {
		behind = s.All[1]
	}
	for i := range 6 {
		command := []string{"SET", "GET"}[i%2]
		name := fmt.Sprint("gone", i)
		token := s.addUser(t, name, "--role", "client")
		c, err := certs.Dial(t.Context(), behind.RESP)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		answers := bufio.NewReader(c)
		say := func(command string) {
			if _, err := fmt.Fprintf(c, "%s\r\n", command); err != nil {
				t.Fatal(err)
			}
		}
		answer := func() string {
			text, err := answers.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			return strings.TrimSpace(text)
		}
		if say("AUTH " + token); answer() != "+OK" {
			t.Fatal("the token is not known")
		}
		behind.Signal(syscall.SIGSTOP)
		testutil.WaitFor(t, time.Minute, func() error { return stopped(behind.cmd.Process.Pid) })
		say(command + " " + name + []string{" x", ""}[i%2])
		_, err = s.Run(context.WithoutCancel(t.Context()), "user", "remove", name)
		behind.Signal(syscall.SIGCONT)
		if err != nil {
			t.Fatal(err)
		}
		if got := answer(); !strings.HasPrefix(got, "-") {
			t.Errorf("%s by a removed user: %s", command, got)
		}
	}
}
