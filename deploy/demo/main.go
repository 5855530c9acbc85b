// Command demo shows a takeover on one machine: it starts three nodes, two stock Atlantis replicas and a fake
// GitHub, plans a pull request, kills its owner, and applies. Run it with "make demo".
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

const (
	grace           = 5 * time.Second
	exitInterrupted = 130
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: demo LOCKCLUSTER ATLANTIS (the paths of both programs); or run make demo")
		os.Exit(2)
	}
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a closed output must not prevent the clean-up
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, os.Args[1], os.Args[2])
	interrupted := ctx.Err() != nil
	stop()
	if interrupted {
		os.Exit(exitInterrupted)
	} else if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

// demo is the state of one run.
type demo struct {
	*processes
	lockcluster, atlantis string
	forge                 *fakeforge.Forge
	pull                  *fakeforge.Pull
	read                  int               // comments that were shown
	urls                  map[string]string // of the replicas
	owner, other          string
}

func run(ctx context.Context, lockcluster, atlantis string) (err error) {
	d := &demo{urls: map[string]string{}}
	if d.lockcluster, err = filepath.Abs(lockcluster); err != nil {
		return err
	}
	if d.atlantis, err = filepath.Abs(atlantis); err != nil {
		return err
	}
	if d.processes, err = newProcesses(); err != nil {
		return err
	}
	defer func() {
		if err != nil && ctx.Err() == nil {
			d.printLogs()
		}
		say("Stopping all processes and deleting %s.", d.dir)
		err = errors.Join(err, d.close())
	}()
	if d.forge, err = fakeforge.Start(filepath.Join(d.dir, "forge")); err != nil {
		return err
	}
	defer d.forge.Close()
	for _, step := range []func(context.Context) error{d.startNodes, d.startReplicas, d.plan, d.killOwner, d.apply} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (d *demo) plan(ctx context.Context) error {
	say("A developer opens a pull request. Its webhook goes to replica a; either would do.")
	repo, err := d.forge.CreateRepo("acme/infra", fakeforge.Files{"network/main.tf": "# empty\n"})
	if err != nil {
		return err
	}
	pull, opened, err := repo.Open(fakeforge.Files{"network/main.tf": `resource "terraform_data" "vpc" {}` + "\n"})
	if err != nil {
		return err
	}
	d.pull = pull
	if err := d.send(ctx, "a", opened); err != nil {
		return err
	}
	if err := d.awaitPlan(ctx); err != nil {
		return err
	}
	say("Replica %s owns the pull request and has its plan file. The lock is on the nodes.", d.owner)
	return errors.Join(d.show(ctx, "pulls", "list"), d.show(ctx, "locks", "list"))
}

func (d *demo) killOwner(ctx context.Context) error {
	say("Killing replica %s with SIGKILL. After the grace period of %s, %s takes over and plans again.", d.owner, grace, d.other)
	quote("On separate machines it would restore a copy of the plan. That needs equal data directory paths, which differ here.")
	d.kill(d.owner)
	if err := d.awaitPlan(ctx); err != nil {
		return err
	}
	say("Replica %s owns the pull request now, with a new plan and its lock.", d.owner)
	return errors.Join(d.show(ctx, "pulls", "list"), d.show(ctx, "locks", "list"))
}

func (d *demo) apply(ctx context.Context) error {
	say("The developer reviews the new plan and comments \"atlantis apply\".")
	if err := d.send(ctx, d.owner, d.pull.Comment("atlantis apply")); err != nil {
		return err
	}
	if err := d.awaitComment(ctx, "Apply complete"); err != nil {
		return err
	}
	if err := d.await(ctx, "the merge and the release of the lock", func() bool {
		locks, err := d.command(ctx, "locks", "list")
		return err == nil && d.pull.Merged() && !strings.Contains(locks, d.pull.Repo.Name)
	}); err != nil {
		return err
	}
	say("The pull request is merged and its lock is released. docs/HIGH-AVAILABILITY.md explains the rest.")
	return nil
}

// say narrates a step.
func say(format string, args ...any) { _, _ = fmt.Fprintf(os.Stdout, "\n== "+format+"\n", args...) }

// quote prints indented text.
func quote(text string) {
	for line := range strings.Lines(strings.TrimSpace(text) + "\n") {
		_, _ = fmt.Fprint(os.Stdout, "   ", line)
	}
}
