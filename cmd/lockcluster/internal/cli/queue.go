package cli

import (
	"context"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// queueView is a queue as the command line shows it.
type queueView struct {
	lockcluster.QueueView

	holder *lockView
}

func queueOf(q *client.Queue, s *systems) queueView {
	v := queueView{lockcluster.QueueView{Key: q.Text, Waiting: q.Waiting, Waiters: []lockcluster.WaiterView{}}, viewOf(q.Holder, s)}
	if v.holder != nil {
		v.Holder = &v.holder.LockView
	}
	for i := range q.Tickets {
		v.Waiters = append(v.Waiters, q.Tickets[i].View())
	}
	return v
}

func (a *app) locksQueueCommand() *cobra.Command {
	var namespace string
	cmd := &cobra.Command{
		Use:     "queue [KEY]",
		Short:   "Show who waits for a lock, or for any",
		Long:    "queue shows the holder and the waiters, in order, of every contended lock, or of KEY.",
		Example: "  lockcluster locks queue acme/infra/./default/",
		Args:    args(0, 1),
	}
	addNamespace(cmd.Flags(), &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		if err := lockcluster.ValidateNamespace(namespace); err != nil {
			return usagef("--namespace: %w", err)
		}
		if len(words) == 1 {
			return a.showQueue(ctx, c, namespace, words[0])
		}
		queues, err := c.Queues(ctx, namespace, "", 0)
		if err != nil {
			return err
		}
		s, views := c.systems(ctx), []queueView{}
		for i := range queues {
			views = append(views, queueOf(&queues[i], s))
		}
		return a.print(views, func(w io.Writer) { queueTable(w, views, time.Now()) })
	})
}

// showQueue shows the queue of one lock, which may be empty.
func (a *app) showQueue(ctx context.Context, c *connection, namespace, text string) error {
	if strings.Count(text, "/") < 2 {
		return badKey(text)
	}
	lock, _, err := c.GetLock(ctx, namespace, text)
	if err != nil {
		return err
	}
	q := client.Queue{Text: text, Holder: lock}
	if lock != nil {
		q.Text = lock.Key.Text() // text may have the old form
	}
	queues, err := c.Queues(ctx, namespace, q.Text, 0)
	if err != nil {
		return err
	}
	if len(queues) > 0 {
		q = queues[0]
	}
	v := queueOf(&q, c.systems(ctx))
	return a.print(v, func(w io.Writer) { queueTable(w, []queueView{v}, time.Now()) })
}

// queueTable writes each lock with those that wait for it.
func queueTable(w io.Writer, queues []queueView, now time.Time) {
	if len(queues) == 0 {
		say(w, "nobody waits for a lock\n")
		return
	}
	for i := range queues {
		q := &queues[i]
		if i > 0 {
			say(w, "\n")
		}
		if q.holder != nil {
			say(w, "%s\n", q.holder.refusal(now))
		} else if len(q.Waiters) > 0 {
			say(w, "%s is free, but kept for one of these, or by a maintenance\n", visible(q.Key))
		} else {
			say(w, "%s is free\n", visible(q.Key))
		}
		if len(q.Waiters) == 0 {
			say(w, "nobody waits for it\n")
			continue
		}
		t := newTable(w, "PLACE", "WAITS", "USER", "PRIORITY", "SINCE", "TICKET", "REASON")
		for _, x := range q.Waiters {
			t.row(strconv.Itoa(x.Position), shortOwner(x.Owner, x.Pull), x.User, x.Priority, shortTime(x.Since), strconv.FormatUint(x.Ticket, 10), x.Reason)
		}
		t.flush()
		if more := q.Waiting - len(q.Waiters); more > 0 {
			say(w, "and %d more\n", more)
		}
	}
}
