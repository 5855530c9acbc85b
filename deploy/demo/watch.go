package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

const commandTimeout = 30 * time.Second

// command runs the command line against the nodes.
func (d *demo) command(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, d.lockcluster, args...)
	cmd.Env = d.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("lockcluster %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}

// show prints a command and its output.
func (d *demo) show(ctx context.Context, args ...string) error {
	out, err := d.command(ctx, args...)
	if err == nil {
		quote("$ lockcluster " + strings.Join(args, " ") + "\n" + out)
	}
	return err
}

// send delivers a webhook to a replica, which also gets those that the forge sends by itself.
func (d *demo) send(ctx context.Context, replica string, event fakeforge.Event) error {
	d.forge.SetWebhook(d.urls[replica] + "/events")
	return d.forge.Send(ctx, d.forge.Webhook(), event).Err
}

// gist matches the parts of the comments that are shown.
var gist = regexp.MustCompile(`(?m)^Ran (Plan|Apply).*|^Plan: .*|^Apply complete.*|^Planning again.*`)

// awaitComment prints new comments until one contains text.
func (d *demo) awaitComment(ctx context.Context, text string) error {
	return d.await(ctx, fmt.Sprintf("a comment with %q", text), func() bool {
		for _, c := range d.pull.Comments()[d.read:] {
			d.read++
			if parts := gist.FindAllString(c.Body, 2); parts != nil {
				quote(c.Author + " comments: " + strings.Join(parts, " ... "))
			}
			if strings.Contains(c.Body, text) {
				return true
			}
		}
		return false
	})
}

// awaitPlan waits for a plan that can be applied, and notes its owner.
func (d *demo) awaitPlan(ctx context.Context) error {
	if err := d.awaitComment(ctx, "Plan: 1 to add"); err != nil {
		return err
	}
	return d.await(ctx, "the pull request to be ready", func() bool {
		var pulls []struct{ Owner, State string }
		out, err := d.command(ctx, "pulls", "list", "-o", "json")
		if err != nil || json.Unmarshal([]byte(out), &pulls) != nil || len(pulls) != 1 || pulls[0].State != "ready" {
			return false
		}
		if d.owner, d.other = pulls[0].Owner, "a"; d.owner == "a" {
			d.other = "b"
		}
		return true
	})
}
