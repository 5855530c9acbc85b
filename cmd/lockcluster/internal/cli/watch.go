package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// eventLine is an event for a person.
func eventLine(v *lockcluster.EventView) string {
	who := ""
	if v.Owner != "" || v.Pull != 0 {
		who = shortOwner(v.Owner, v.Pull)
	}
	if v.User != "" {
		who = strings.TrimSpace(who + " (" + v.User + ")")
	}
	text := fmt.Sprintf("%d  %s  %-20s  %s", v.Index, shortTime(v.Time), v.Type, visible(v.Key))
	for _, part := range []string{who, v.Reason} {
		if part != "" {
			text += "  " + visible(part)
		}
	}
	return text
}

func (a *app) locksWatchCommand() *cobra.Command {
	var filter client.EventFilter
	cmd := &cobra.Command{
		Use:   "watch [KEY]",
		Short: "Stream lock events",
		Long: `watch streams lock events, one per line, until Ctrl-C. With -o json each line is an
object. Each event begins with its log index; pass it to --after to resume. If events
were missed, watch prints where it can resume, and the exit code is 3.

A legacy system emits no events: watch exits while one is active, and in mode gradual
it shows only the locks of the enhanced system.`,
		Example: `  lockcluster locks watch
  lockcluster locks watch --after 1234 acme/infra/./default/`,
		Args: args(0, 1),
	}
	f := cmd.Flags()
	f.Uint64Var(&filter.After, "after", 0, "begin after this log `index` (default now)")
	addNamespace(f, &filter.Namespace)
	return a.longCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		if err := lockcluster.ValidateNamespace(filter.Namespace); err != nil {
			return usagef("--namespace: %w", err)
		}
		if len(words) == 1 {
			if filter.Text = words[0]; strings.Count(filter.Text, "/") < 2 {
				return badKey(filter.Text)
			}
		}
		if _, err := c.Maintenances(ctx, filter.Namespace); err != nil { // without a leader nothing happens, and that would not be seen
			return err
		}
		seen := filter.After
		for e, err := range c.Events(ctx, filter) {
			if err != nil {
				return watchEnded(ctx, err, filter.Namespace, seen)
			}
			seen = e.Index
			if err := a.printEvent(&e); err != nil {
				return err
			}
		}
		return nil
	})
}

func (a *app) printEvent(e *lockcluster.Event) error {
	v := e.View()
	if !a.json() {
		_, err := fmt.Fprintln(a.Out, eventLine(&v))
		return err
	}
	enc := json.NewEncoder(a.Out)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// watchEnded says why there are no more events after index seen. Ctrl-C is the usual end.
func watchEnded(ctx context.Context, err error, namespace string, seen uint64) error {
	var compacted *lockcluster.CompactedError
	if ctx.Err() != nil {
		err = hangup(ctx)
	}
	switch {
	case err == nil:
		return nil
	case errors.As(err, &compacted):
		return &exitError{exitRefused, fmt.Errorf(
			"events were missed: those up to index %d are not kept any more; go on with --after %[1]d, and see \"lockcluster locks list%s\" for what is held now",
			compacted.Index, namespaceFlag(namespace))}
	case seen != 0 && !errors.Is(err, lockcluster.ErrInvalid):
		return fmt.Errorf("%w; go on with --after %d", err, seen)
	}
	return err
}
