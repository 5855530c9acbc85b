package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/console"
)

// waitLimit is how long "acquire --wait" waits unless --timeout says otherwise.
const waitLimit = time.Hour

type acquireFlags struct {
	client   clientFlags
	key      keyFlags
	who      ownerFlags
	user     string
	reason   string
	priority string
	ttl      time.Duration
	batch    []string
	wait     bool
	async    bool
	limit    time.Duration // of the wait
}

func (a *app) locksAcquireCommand() *cobra.Command {
	var f acquireFlags
	cmd := &cobra.Command{
		Use:   "acquire KEY... (--owner ID | --pull N)",
		Short: "Acquire a lock, or wait for it",
		Long: `acquire takes a lock. It also succeeds if the same owner already holds it. If another
owner does, it names the holder and the exit code is 3. Several KEYs are acquired
atomically.

--wait joins the queue and shows the holder until the lock is granted. Ctrl-C cancels
the request; a lock that was just granted is reported and stays. If the command is
killed, the request leaves the queue within 15 seconds; a lock granted before that
stays. If the wait ends without the lock, the exit code is 3. --async returns at once
with a ticket for "locks ticket" and "locks cancel".

--timeout is the request timeout. With --wait or --async it limits the wait for the
lock instead, and defaults to an hour.

A pull request's lock never expires. An --owner lock with --ttl expires unless it is
acquired again in time; time without a leader does not count. Each acquire replaces
the TTL, and one without --ttl removes it.`,
		Example: `  lockcluster locks acquire acme/infra/./default/ --pull 7 --user ann
  lockcluster locks acquire acme/infra/./default/ --pull 8 --wait --timeout 10m --priority high
  lockcluster locks acquire group/sub/infra/net/default/ --repo group/sub/infra --owner ci-42 --ttl 10m`,
		Args: func(cmd *cobra.Command, words []string) error {
			if n := len(words) + len(f.batch); n > lockcluster.BatchSizeMax {
				return usagef("too many keys for one atomic request: got %d, and the limit is %d: split them over several commands", n, lockcluster.BatchSizeMax)
			}
			return args(1, lockcluster.BatchSizeMax)(cmd, words)
		},
		RunE: a.withClient(&f.client, func(ctx context.Context, c *connection, words []string) error {
			locks, err := f.requests(a.Err, append(words, f.batch...))
			if err != nil {
				return err
			}
			if len(locks) == 1 && !f.wait && f.reason == "" {
				return a.acquire(ctx, c, locks[0])
			}
			return a.acquireBatch(ctx, c, lockcluster.AcquireBatch{Locks: locks, Wait: f.wait, Async: f.async, Timeout: f.limit, Reason: f.reason})
		}),
	}
	fs := cmd.Flags()
	fs.SortFlags = false
	fs.StringVar(&f.who.id, "owner", "", "`id` of the owner, chosen by you")
	fs.IntVar(&f.who.pull, "pull", 0, "`number` of the pull request")
	fs.StringVar(&f.who.host, "host", "", "VCS host of the pull request")
	fs.StringVar(&f.user, "user", "", "`name` of the user, for display")
	fs.DurationVar(&f.ttl, "ttl", 0, "expire after this time; only with --owner")
	fs.BoolVar(&f.wait, "wait", false, "wait until the lock is free")
	fs.BoolVar(&f.async, "async", false, "join the queue, print a ticket and exit")
	fs.StringVar(&f.priority, "priority", "", "place in the queue: low, normal, high or critical (default normal)")
	fs.StringArrayVar(&f.batch, "batch", nil, "another `KEY` to take together with the first; may be repeated")
	fs.StringVar(&f.reason, "reason", "", "`text` shown to clients that are refused the lock")
	f.who.set = fs.Changed
	f.key.add(fs)
	a.addClientFlags(fs, &f.client)
	cmd.PreRunE = func(_ *cobra.Command, words []string) error {
		if dash := cmd.ArgsLenAtDash(); dash >= 0 && dash < len(words) && dash+len(f.batch) > 0 {
			return usagef("unexpected %q after --: acquire runs no command: use \"lockcluster locks run KEY -- COMMAND\"", words[dash])
		}
		return f.complete(fs)
	}
	return cmd
}

// complete gives --timeout its meaning: with --wait it limits the wait, and an answer
// of the cluster may take as long as usual.
func (f *acquireFlags) complete(fs *pflag.FlagSet) error {
	f.wait = f.wait || f.async
	switch {
	case fs.Changed("ttl") && f.ttl <= 0:
		return usagef("--ttl %s: give a time above 0; without --ttl the lock never expires", f.ttl)
	case fs.Changed("priority") && !f.wait:
		if _, err := parsePriority(f.priority); err != nil {
			return err
		}
		return usagef("--priority is the place in the queue: give --wait or --async, too")
	case !f.wait:
		return nil
	}
	f.client.long = !f.async // the wait has its own limit
	f.limit = waitLimit
	if fs.Changed("timeout") {
		if f.limit = f.client.timeout; f.limit <= 0 {
			return usagef("--timeout %s: give a time above 0", f.limit)
		}
		f.client.timeout = min(clientTimeout, max(f.limit, time.Second))
		f.client.set = func(name string) bool { return name != "timeout" && fs.Changed(name) }
	}
	return nil
}

// requests returns a request for each key. How an ambiguous key was read goes to notes.
func (f *acquireFlags) requests(notes io.Writer, texts []string) (locks []lockcluster.Acquire, err error) {
	for _, text := range texts {
		req, err := f.request(text)
		if err != nil {
			return nil, err
		}
		if len(locks) > 0 {
			req.Owner = locks[0].Owner // of the repository of the first key
		}
		if reading := f.key.reading(text, req.Key); reading != "" {
			say(notes, "%s\n", reading)
		}
		locks = append(locks, req)
	}
	return locks, nil
}

func (f *acquireFlags) request(text string) (lockcluster.Acquire, error) {
	key, err := f.key.parseNew(text)
	if err != nil {
		return lockcluster.Acquire{}, err
	}
	if f.who.set("pull") && f.who.pull < 1 {
		return lockcluster.Acquire{}, badPull(f.who.pull)
	}
	owner, err := f.who.owner(key.Repo)
	switch {
	case err != nil:
		return lockcluster.Acquire{}, err
	case owner == nil:
		return lockcluster.Acquire{}, usagef("say who takes the lock: --owner ID or --pull N")
	case f.ttl > 0 && owner.ID == "":
		return lockcluster.Acquire{}, usagef("--ttl goes with --owner: the lock of a pull request never expires")
	}
	priority, err := parsePriority(f.priority)
	return lockcluster.Acquire{Key: key, Owner: *owner, User: f.user, TTL: f.ttl, Priority: priority}, err
}

// parsePriority returns 0 for no text.
func parsePriority(text string) (lockcluster.Priority, error) {
	if text == "" {
		return 0, nil
	}
	for p := lockcluster.PriorityLow; p <= lockcluster.PriorityCritical; p++ {
		if p.String() == text {
			return p, nil
		}
	}
	return 0, usagef("--priority %q: use low, normal, high or critical", text)
}

// acquireAnswer is the JSON of acquire and ticket; the names are a contract.
type acquireAnswer struct {
	Acquired bool      `json:"acquired"`
	Token    string    `json:"token,omitempty"`
	Index    uint64    `json:"index"`
	Key      string    `json:"key"`
	Status   string    `json:"status"`
	Holder   *lockView `json:"holder,omitempty"`
	Note     string    `json:"note,omitempty"`
	Ticket   uint64    `json:"ticket,omitempty"`
	Position int       `json:"position,omitempty"` // of the ticket, while it waits
	// Locks are those of a batch that it has got, or that are held by others.
	Locks []*lockView `json:"locks,omitempty"`

	status lockcluster.Status
}

func (a *app) acquire(ctx context.Context, c *connection, req lockcluster.Acquire) error {
	result, err := c.Acquire(ctx, req)
	if err != nil {
		return err
	}
	answer := c.answer(ctx, req.Key.Namespace, req.Key.Text(), &result)
	answer.Note = notApplied([]lockcluster.Result{result}, req.TTL, "")
	return a.printAcquired(answer, result.Text)
}

// notApplied says which flags have no effect on locks that their owner had before, a line for each.
func notApplied(results []lockcluster.Result, ttl time.Duration, reason string) string {
	var notes []string
	for _, r := range results {
		if r.Status != lockcluster.StatusAlreadyHeld {
			continue
		}
		const change = "release it and acquire it again to change that"
		key := visible(r.Lock.Key.Text())
		if ttl > 0 && r.Lock.TTL == 0 {
			notes = append(notes, fmt.Sprintf("--ttl was not applied: %s never expires; %s", key, change))
		}
		if reason != "" && r.Lock.Reason != reason {
			notes = append(notes, fmt.Sprintf("--reason was not applied: %s keeps the reason, or none, that it was taken with; %s", key, change))
		}
	}
	return strings.Join(notes, "\n")
}

// answer makes the answer of a result about the lock with that key text; it
// looks up what the result does not say.
func (c *connection) answer(ctx context.Context, namespace, text string, result *lockcluster.Result) *acquireAnswer {
	s := c.systems(ctx)
	status, lock := result.Status, result.Lock
	if status == lockcluster.StatusGranted && len(result.Results) == 1 {
		status = result.Results[0].Status // its owner may have had it before
	}
	if lock == nil && status == lockcluster.StatusTimedOut {
		lock, _, _ = c.GetLock(ctx, namespace, text) // for display
	}
	answer := &acquireAnswer{
		Acquired: status == lockcluster.StatusGranted || status == lockcluster.StatusAlreadyHeld,
		Index:    result.Index, Key: text, Status: status.String(), Holder: viewOf(lock, s), Ticket: result.Ticket, status: status,
	}
	if answer.Acquired {
		answer.Token = lock.Token.String()
		if len(result.Results) > 1 {
			for i := range result.Results {
				answer.Locks = append(answer.Locks, viewOf(result.Results[i].Lock, s))
			}
		}
		return answer
	}
	if answer.Holder != nil {
		answer.Holder.Waiting = c.waiting(ctx, namespace, answer.Holder.Key)
	}
	if len(result.Locks) > 1 {
		for i := range result.Locks {
			answer.Locks = append(answer.Locks, viewOf(&result.Locks[i], s))
		}
	}
	return answer
}

// waiting returns how many requests wait for a lock; 0 when that is not known.
func (c *connection) waiting(ctx context.Context, namespace, text string) int {
	queues, err := c.Queues(ctx, namespace, text, 1)
	if err != nil || len(queues) == 0 {
		return 0
	}
	return queues[0].Waiting
}

// printAcquired prints the answer; its error has the exit code.
func (a *app) printAcquired(answer *acquireAnswer, text string) error {
	if err := a.print(answer, answer.write); err != nil {
		return err
	}
	switch answer.status {
	case lockcluster.StatusGranted, lockcluster.StatusAlreadyHeld:
		return nil
	case lockcluster.StatusHeld:
		return silent(exitRefused)
	case lockcluster.StatusTimedOut, lockcluster.StatusDeadlock, lockcluster.StatusCancelled, lockcluster.StatusExpired:
		if text == "" {
			text = answer.Status
		}
		return &exitError{exitRefused, errors.New("not acquired: " + visible(text))}
	}
	return fmt.Errorf("not acquired: %s", visible(text))
}

func (answer *acquireAnswer) write(w io.Writer) {
	lock := answer.Holder
	switch {
	case lock == nil:
	case answer.status == lockcluster.StatusGranted && len(answer.Locks) > 0:
		for _, l := range answer.Locks {
			say(w, "acquired %s for %s, token %s\n", visible(l.Key), visible(l.by), l.Token)
		}
	case answer.status == lockcluster.StatusGranted:
		say(w, "acquired %s for %s, token %s\n", visible(answer.Key), visible(lock.by), answer.Token)
	case answer.Acquired:
		say(w, "%s had it already: %s, token %s\n", visible(lock.by), visible(answer.Key), answer.Token)
		if lock.endless {
			say(w, "it never expires: release it when it is not needed any more\n") // it may have had a --ttl before
		}
	case len(answer.Locks) > 0:
		for _, l := range answer.Locks {
			say(w, "not acquired: %s\n", l.refusal(time.Now()))
		}
	default:
		say(w, "not acquired: %s\n", lock.refusal(time.Now()))
	}
	if answer.Note != "" {
		say(w, "%s\n", answer.Note)
	}
}

// refusal says why nobody else gets the lock now.
func (v *lockView) refusal(now time.Time) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s is %s since %s", visible(v.Key), v.heldBy(), shortTime(v.AcquiredAt))
	if !v.AcquiredAt.IsZero() {
		fmt.Fprintf(&b, " (%s)", console.Age(now, v.AcquiredAt))
	}
	if v.Reason != "" {
		fmt.Fprintf(&b, ": %s", visible(v.Reason))
	}
	if v.Waiting > 0 {
		fmt.Fprintf(&b, "; %s for it", waitText(v.Waiting))
	}
	return b.String()
}

// waitText is "1 request waits" or "3 requests wait".
func waitText(n int) string {
	if n == 1 {
		return "1 request waits"
	}
	return fmt.Sprintf("%d requests wait", n)
}
