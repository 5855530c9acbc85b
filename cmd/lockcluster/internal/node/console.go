package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/rpc/client"
	"github.com/lockcluster/lockcluster/rpc/console"
)

// page is what the node shows in a browser: the locks of the systems that decide.
func (r *runner) page(ctx context.Context, q console.Query) (console.Page, error) {
	cluster, err := membership{r}.status(ctx, false)
	p := console.Page{Cluster: cluster, Maintenances: membership{r}.maintenances(ctx), Now: time.Now()}
	if err != nil {
		return p, err
	}
	reports := r.reports(ctx, &cluster, false)
	p.Cluster.Notes = append(p.Cluster.Notes, r.healthNotes(ctx, reports)...)
	p.Unavailable = q.View == console.ViewLocks || q.View == console.ViewQueues
	if cluster.Leader == "" {
		return p, nil
	}
	limited, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	view, err := r.migration.controller.View(limited)
	if err != nil {
		return p, nil // the status says what does not answer
	}
	switch p.Unavailable = false; q.View {
	case console.ViewLocks:
		p.Kept = keptOnPage(view, reports)
		p.Locks, p.Matches = locksOnPage(view, q)
	case console.ViewQueues:
		p.Waiters, p.Matches = waitersOnPage(view, q)
	}
	eachCommandLock(view, func(c *lockcluster.CommandLock) {
		p.Commands = append(p.Commands, console.Command{Namespace: c.Namespace, Name: c.Name, Since: c.LockedAt})
	})
	return p, nil
}

// connect returns a client of this node for a user of the console. It has that user's token, never the node's certificate.
func (r *runner) connect(token string) (*client.Client, error) {
	return r.dialSelf(token, (*auth.Certificates).UserConfig)
}

func (r *runner) dialSelf(token string, secure func(*auth.Certificates) *tls.Config) (*client.Client, error) {
	cfg := client.Config{Endpoints: []string{r.settings.GRPCAddr}, FixedEndpoints: true, Unary: true, ExactValues: true, Token: token}
	if certs := r.security.certificates; certs != nil {
		cfg.TLS = secure(certs)
	}
	return client.New(cfg)
}

// api returns the HTTP API for viewers of all namespaces. The node reads a pull request with its own certificate.
func (r *runner) api() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", r.migration.api())
	mux.Handle("/api/enhanced-locks/pull", console.PullAPI(func() (*client.Client, error) {
		return r.dialSelf("", (*auth.Certificates).AdminConfig)
	}))
	return mux
}

// locksOnPage returns the query's page of locks, oldest first, and the number of all that match.
// A search also finds the locks that a matching request waits for.
func locksOnPage(r state.Reader, q console.Query) (locks []console.Lock, matches int) {
	type id struct{ namespace, key string }
	waiting, blocking := map[id]int{}, map[id]bool{}
	for _, ns := range state.Namespaces(r) {
		state.Queues(r, ns, "", func(key string, n int) bool {
			waiting[id{ns, key}] = n
			blocking[id{ns, key}] = q.Search != "" && slices.ContainsFunc(state.Queue(r, ns, key, n), func(t lockcluster.Ticket) bool {
				return q.Matches(ns, key, console.Name(t.Owner), t.User, t.Reason)
			})
			return true
		})
	}
	from, to := q.Rows()
	found := oldest(r, to, func(l *lockcluster.Lock) bool {
		if q.Search != "" {
			if ns, key := l.Key.Namespace, l.Key.Text(); !blocking[id{ns, key}] && !q.Matches(ns, key, console.Name(l.Owner), l.User, l.Reason) {
				return false
			}
		}
		matches++
		return true
	})
	for _, l := range found[min(from, len(found)):] {
		shown := console.Lock{
			Key: l.Key, Holder: holderOf(l), PullURL: compat.PullURL(l.Value), User: l.User, Since: l.AcquiredAt,
			Expires: l.ExpiresAt(), Reason: l.Reason, Waiting: waiting[id{l.Key.Namespace, l.Key.Text()}],
		}
		for _, first := range state.Queue(r, l.Key.Namespace, l.Key.Text(), min(1, shown.Waiting)) {
			shown.Next = console.Name(first.Owner)
		}
		locks = append(locks, shown)
	}
	return locks, matches
}

// waitersOnPage returns the query's page of waiters, by lock and position, and the number of all that match.
func waitersOnPage(r state.Reader, q console.Query) (waiters []console.Waiter, matches int) {
	from, to := q.Rows()
	for _, ns := range state.Namespaces(r) {
		state.Queues(r, ns, "", func(key string, n int) bool {
			holder := ""
			if l := state.GetLock(r, ns, key); l != nil {
				holder = console.Name(l.Owner)
			}
			for _, t := range state.Queue(r, ns, key, n) {
				if !q.Matches(ns, key, holder, console.Name(t.Owner), t.User, t.Reason) {
					continue
				}
				if matches++; matches > from && matches <= to {
					waiters = append(waiters, console.Waiter{Ticket: t, Holder: holder})
				}
			}
			return true
		})
	}
	return waiters, matches
}

// holderOf names the holder of l within its repository.
func holderOf(l *lockcluster.Lock) string {
	if l.Owner.ID == "" && l.Owner.Repo == l.Key.Repo {
		return fmt.Sprintf("pull request #%d", l.Owner.Pull)
	}
	return l.Owner.String()
}

// eachCommandLock calls f with each command that nobody can run, in any repository of its namespace.
func eachCommandLock(r state.Reader, f func(*lockcluster.CommandLock)) {
	for _, ns := range state.Namespaces(r) {
		state.Keys(r, ns, lockcluster.RecordCommand, "", func(name string) bool {
			if c := state.GetCommandLock(r, ns, name); c != nil {
				f(c)
			}
			return true
		})
	}
}

// oldest returns up to limit of the wanted locks, those that are held the longest first.
func oldest(r state.Reader, limit int, wanted func(*lockcluster.Lock) bool) []*lockcluster.Lock {
	byAge := func(a, b *lockcluster.Lock) int { return a.AcquiredAt.Compare(b.AcquiredAt) }
	var found []*lockcluster.Lock
	for _, ns := range state.Namespaces(r) {
		state.ListLocks(r, ns, state.LockFilter{}, func(l *lockcluster.Lock) bool {
			if !wanted(l) {
				return true
			}
			if found = append(found, l); len(found) == 2*limit {
				slices.SortStableFunc(found, byAge)
				clear(found[limit:])
				found = found[:limit]
			}
			return true
		})
	}
	slices.SortStableFunc(found, byAge)
	return found[:min(limit, len(found))]
}
