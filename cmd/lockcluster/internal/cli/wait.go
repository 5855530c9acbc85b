package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/migration"
	"github.com/lockcluster/lockcluster/rpc/console"
)

// waitStep is how often a person who waits is told how it stands.
const waitStep = time.Second

// waitHeartbeat is how long the request of a command that was killed stays in the queue.
const waitHeartbeat = 15 * time.Second

// acquireBatch takes locks, all or none, and waits for them if req says so.
func (a *app) acquireBatch(ctx context.Context, c *connection, req lockcluster.AcquireBatch) error {
	first := &req.Locks[0].Key
	var result lockcluster.Result
	var err error
	if req.Wait && !req.Async {
		line := waitLine{a: a, key: first.Text(), systems: c.systems(ctx), blocked: func() string { return c.maintenance(ctx, first) }}
		req.Heartbeat = waitHeartbeat
		// A cluster without a leader does not count the time limit.
		limited, cancel := context.WithTimeout(ctx, req.Timeout+waitStep)
		defer cancel()
		result, err = c.AcquireWait(limited, req, waitStep, line.show)
		line.end()
		switch {
		case err != nil && errors.Is(err, lockcluster.ErrOutcomeUnknown):
			return line.unconfirmed(first.Namespace, err)
		case err != nil && ctx.Err() != nil:
			return &exitError{exitRefused, fmt.Errorf("gave up: nothing waits for %s on your behalf any more", visible(line.key))}
		case err != nil && limited.Err() != nil && line.ticket != 0:
			return &exitError{exitRefused, fmt.Errorf("not acquired: it has waited for %s, which is its time limit", req.Timeout)}
		}
	} else {
		result, err = c.AcquireBatch(ctx, req)
	}
	if err != nil {
		return err
	}
	answer := c.answer(ctx, first.Namespace, first.Text(), &result)
	if answer.Holder == nil && result.Status == lockcluster.StatusTimedOut {
		if why := c.maintenance(ctx, first); why != "" {
			result.Text += ": " + why
		}
	}
	if result.Status == lockcluster.StatusWaiting {
		state := (&waitView{WaitsFor: answer.Key}).state()
		if answer.Holder != nil {
			state = answer.Holder.refusal(time.Now())
		}
		return a.print(answer, func(w io.Writer) {
			say(w, "ticket %d waits: %s\nlook it up:  lockcluster locks ticket %[1]d%[3]s\ngive it up:  lockcluster locks cancel %[1]d%[3]s\n",
				answer.Ticket, state, namespaceFlag(first.Namespace))
		})
	}
	answer.Note = notApplied(result.Results, req.Locks[0].TTL, req.Reason)
	return a.printAcquired(answer, result.Text)
}

// maintenance says which maintenance keeps the lock of a key back; empty: none, or it is not known.
func (c *connection) maintenance(ctx context.Context, key *lockcluster.Key) string {
	all, err := c.Maintenances(ctx, key.Namespace)
	if err != nil {
		return ""
	}
	for _, m := range all {
		if m.Covers(key) {
			return strings.TrimSuffix(fmt.Sprintf("a maintenance of %s keeps it back: %s", visible(m.Scope()), visible(m.Reason)), ": ")
		}
	}
	return ""
}

// namespaceFlag is what a command needs to mean that namespace.
func namespaceFlag(namespace string) string {
	return migration.NamespaceFlag(namespace)
}

// unconfirmed is the end of a wait that the cluster could not be told of: the request may still get
// its lock, and nobody would know.
func (l *waitLine) unconfirmed(namespace string, err error) error {
	next := "locks queue " + visible(l.key)
	if l.ticket != 0 {
		next = fmt.Sprintf("locks cancel %d", l.ticket)
	}
	return fmt.Errorf("the wait has ended without the lock, but the request may still get it: when the cluster answers again, give it up with \"lockcluster %s%s\": %v",
		next, namespaceFlag(namespace), err) //nolint:errorlint // the text for a cluster that does not answer would take the place of this one
}

// waitLine shows how a request waits: a line that is rewritten on a terminal, and a new
// line for each change elsewhere. With JSON it is an object for each change.
type waitLine struct {
	a       *app
	key     string
	systems *systems
	last    string
	shown   bool
	ticket  uint64        // 0: not known yet
	blocked func() string // says what keeps a lock back that nobody holds
}

// waitView is the JSON of a request that waits.
type waitView struct {
	WaitsFor string    `json:"waits_for"`
	Ticket   uint64    `json:"ticket"`
	Position int       `json:"position"`
	Holder   *lockView `json:"holder"` // null: free, or kept for another
}

func (l *waitLine) show(holder *lockcluster.Lock, t *lockcluster.Ticket) {
	if t == nil {
		if text := "waiting: the cluster does not answer, trying again"; !l.a.json() && text != l.last {
			l.last = text
			l.end()
			say(l.a.Err, "%s\n", text)
		}
		return
	}
	l.ticket = t.Number
	v := waitView{WaitsFor: t.WaitsFor, Ticket: t.Number, Position: t.Position, Holder: viewOf(holder, l.systems)}
	state := v.state()
	if holder == nil && !l.a.json() {
		state = cmp.Or(l.blocked(), state)
	}
	text := fmt.Sprintf("waiting, place %d in the queue: %s", v.Position, state)
	if l.a.json() {
		b, err := json.Marshal(v)
		if err != nil {
			return // texts and numbers always have a form
		}
		text = string(b)
	}
	switch {
	case terminal(l.a.Err) && !l.a.json():
		if h := v.Holder; h != nil && !holder.Kind.Blocked() { // short: it has one line
			by := visible(h.holder())
			if h.User != "" {
				by += " (" + visible(h.User) + ")"
			}
			text = fmt.Sprintf("waiting, place %d: %s held by %s for %s", v.Position, visible(h.Key), by, console.Age(time.Now(), h.AcquiredAt))
		}
		if width := terminalWidth(l.a.Err); width > 0 {
			text, _ = breakAt(text, width-1)
		}
		l.shown = true
		say(l.a.Err, "\r\x1b[K%s", text)
	case text != l.last:
		l.last = text
		say(l.a.Err, "%s\n", text)
	}
}

// state says who has the lock for which a request waits.
func (v *waitView) state() string {
	if v.Holder == nil {
		return visible(v.WaitsFor) + " is kept for a request before this one, or by a maintenance"
	}
	text := fmt.Sprintf("%s is %s since %s", visible(v.Holder.Key), v.Holder.heldBy(), shortTime(v.Holder.AcquiredAt))
	if v.Holder.Reason != "" {
		text += ": " + visible(v.Holder.Reason)
	}
	return text
}

// end removes the line from a terminal: it is not part of the answer.
func (l *waitLine) end() {
	if l.shown {
		say(l.a.Err, "\r\x1b[K")
	}
}

// parseTicket reads the number of a ticket.
func parseTicket(word string) (uint64, error) {
	n, err := strconv.ParseUint(word, 10, 64)
	if err != nil || n == 0 {
		return 0, usagef("%q: want the number of a ticket, above 0", word)
	}
	return n, nil
}

func (a *app) locksTicketCommand() *cobra.Command {
	var namespace string
	cmd := &cobra.Command{
		Use:   "ticket NUMBER",
		Short: "Show the state of a waiting request",
		Long: `ticket shows the state of a request made with "locks acquire --async". The exit code
is 3 unless it was granted. For the current holder, use "locks get".`,
		Example: "  lockcluster locks ticket 12",
		Args:    args(1, 1),
	}
	addNamespace(cmd.Flags(), &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		number, err := ticketOf(namespace, words[0])
		if err != nil {
			return err
		}
		result, ticket, err := c.Ticket(ctx, namespace, number)
		if err != nil {
			return err
		}
		return a.showTicket(ctx, c, namespace, number, &result, ticket)
	})
}

func ticketOf(namespace, word string) (uint64, error) {
	if err := lockcluster.ValidateNamespace(namespace); err != nil {
		return 0, usagef("--namespace: %w", err)
	}
	return parseTicket(word)
}

func (a *app) showTicket(ctx context.Context, c *connection, namespace string, number uint64, result *lockcluster.Result, ticket *lockcluster.Ticket) error {
	switch {
	case result.Status == lockcluster.StatusNotFound:
		return fmt.Errorf("there is no ticket %d, or it ended long ago; \"lockcluster locks queue%s\" shows those that wait", number, namespaceFlag(namespace))
	case result.Status == lockcluster.StatusWaiting && ticket != nil:
		answer := c.answer(ctx, namespace, ticket.WaitsFor, result)
		answer.Ticket, answer.Position = number, ticket.Position
		v := waitView{WaitsFor: ticket.WaitsFor, Holder: answer.Holder}
		if err := a.printText(answer, "ticket %d waits, place %d in the queue: %s\n", number, ticket.Position, v.state()); err != nil {
			return err
		}
		return silent(exitRefused)
	}
	key := ""
	if result.Lock != nil {
		key = result.Lock.Key.Text()
	}
	answer := c.answer(ctx, namespace, key, result)
	answer.Ticket = number
	return a.printAcquired(answer, result.Text)
}

func (a *app) locksCancelCommand() *cobra.Command {
	var namespace string
	cmd := &cobra.Command{
		Use:   "cancel NUMBER",
		Short: "Cancel a waiting request",
		Long: `cancel cancels a waiting request by its ticket. A lock that was already granted
stays; use "locks release" for that.`,
		Example: "  lockcluster locks cancel 12",
		Args:    args(1, 1),
	}
	addNamespace(cmd.Flags(), &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		number, err := ticketOf(namespace, words[0])
		if err != nil {
			return err
		}
		if err := c.mustWait(ctx, namespace, number); err != nil { // nodes of an earlier version release what it has got
			return err
		}
		result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.CancelWait{Namespace: namespace, Ticket: number})
		if err != nil {
			return err
		}
		if result.Status == lockcluster.StatusNotFound {
			if err := c.mustWait(ctx, namespace, number); err != nil { // it has got them meanwhile
				return err
			}
		}
		return a.showCancelled(ctx, c, namespace, number, &result)
	})
}

// mustWait returns an error if a ticket was granted locks that are held still.
func (c *connection) mustWait(ctx context.Context, namespace string, ticket uint64) error {
	now, _, err := c.Ticket(ctx, namespace, ticket)
	if err != nil {
		return err
	}
	var held []string
	for i := range now.Results {
		if one := &now.Results[i]; one.Status.Done() {
			held = append(held, one.Lock.Key.Text())
		}
	}
	if len(held) == 0 {
		return nil
	}
	return &exitError{exitRefused, fmt.Errorf("ticket %d does not wait: it has got %s; release that with \"lockcluster locks release%s\"",
		ticket, visible(strings.Join(held, ", ")), namespaceFlag(namespace))}
}

func (a *app) showCancelled(ctx context.Context, c *connection, namespace string, number uint64, result *lockcluster.Result) error {
	switch result.Status {
	case lockcluster.StatusCancelled, lockcluster.StatusReleased:
	case lockcluster.StatusNotFound:
		return fmt.Errorf("nothing is left of ticket %d: it is not known, or has ended without a lock that is still held; \"lockcluster locks queue%s\" shows those that wait",
			number, namespaceFlag(namespace))
	default:
		return fmt.Errorf("not cancelled: %s", visible(result.Text))
	}
	answer := struct {
		Ticket   uint64      `json:"ticket"`
		Status   string      `json:"status"`
		Index    uint64      `json:"index"`
		Released []*lockView `json:"released"`
	}{number, result.Status.String(), result.Index, []*lockView{}}
	s := c.systems(ctx)
	for i := range result.Locks {
		answer.Released = append(answer.Released, viewOf(&result.Locks[i], s))
	}
	return a.print(answer, func(w io.Writer) {
		if len(answer.Released) == 0 {
			say(w, "ticket %d does not wait any more\n", number)
			return
		}
		for _, l := range answer.Released {
			say(w, "ticket %d had its lock: released %s\n", number, visible(l.Key))
		}
	})
}
