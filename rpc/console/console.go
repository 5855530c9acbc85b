// Package console is a node's web UI: health, locks, queues, replicas, migration and audit log, with
// actions for operators. It is rendered on the server and needs no other file. Of the value stored
// with a lock it shows only the pull request's URL.
package console

import (
	"context"
	_ "embed"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
)

// LocksMax bounds the locks on the page.
const LocksMax = 100

// pageTimeout bounds one page.
const pageTimeout = 5 * time.Second

// Page is what is shown.
type Page struct {
	Cluster  lockcluster.ClusterStatus
	Locks    []Lock // the longest held first, at most [LocksMax]
	Commands []Command
	Kept     []Kept // the oldest first, at most [LocksMax]
	// Maintenances say who keeps locks from being taken, and why. They are no problem of the cluster.
	Maintenances []string
	Now          time.Time
	Waiters      []Waiter // at most [LocksMax]
	Matches      int      // locks or waiters on all pages of the query
	Unavailable  bool     // the query's locks or waiters could not be read
}

// Waiter is a request in the queue of a lock.
type Waiter struct {
	lockcluster.Ticket
	Holder string // of the lock; empty: none
}

// Command is a command that nobody can run, in any repository.
type Command struct {
	Namespace, Name string
	Since           time.Time // zero: not known
}

// Kept is a lock that is still held after a Redis client tried to release it.
type Kept struct {
	Namespace, Key string
	Holder         string // empty for a command lock
	PullURL        string
	At             time.Time // of the unlock
}

// Lock is one held lock.
type Lock struct {
	Key     lockcluster.Key
	Holder  string // who holds it, within the repository
	PullURL string // of the pull request that holds it, if there is one
	User    string
	Since   time.Time // zero: not known
	Expires time.Time // zero: never
	Reason  string
	Waiting int    // length of its queue
	Next    string // the first waiter
}

//go:embed page.html
var source string

var page = template.Must(template.New("page").Funcs(template.FuncMap{"age": Age, "name": Name, "place": place, "sentence": sentence}).Parse(source))

// Handler shows the page that read returns. What read could not find out is for it to
// say in the notes of the cluster; its error is shown alone.
func Handler(read func(ctx context.Context) (Page, error)) http.Handler {
	return New(Config{Read: func(ctx context.Context, _ Query) (Page, error) {
		p, err := read(ctx)
		p.Unavailable = p.Unavailable || p.Cluster.Locks > 0 && len(p.Locks) == 0
		return p, err
	}})
}

// Up counts the voters that answer.
func (v *view) Up() (n int) {
	for _, m := range voters(&v.Cluster) {
		if m.Reachable {
			n++
		}
	}
	return n
}

// Voters counts the nodes that elect a leader.
func (v *view) Voters() int { return len(voters(&v.Cluster)) }

// Behind says how far a node is behind the leader's log.
func (v *view) Behind(m lockcluster.MemberStatus) string {
	switch {
	case !m.Reachable:
		return ""
	case m.AppliedIndex >= v.Cluster.CommitIndex:
		return "up to date"
	}
	if behind := v.Cluster.CommitIndex - m.AppliedIndex; behind > 1 {
		return fmt.Sprintf("%d entries behind", behind)
	}
	return "1 entry behind"
}

// Namespaces reports whether locks have to be told apart by their namespace.
func (v *view) Namespaces() bool { return len(v.Cluster.Namespaces) > 1 }

func voters(s *lockcluster.ClusterStatus) (list []lockcluster.MemberStatus) {
	for _, m := range s.Members {
		if m.Suffrage == "voter" {
			list = append(list, m)
		}
	}
	return list
}

// problems says what a person should look at, the worst first.
func problems(s *lockcluster.ClusterStatus) (list []string) {
	all := voters(s)
	up := 0
	for _, m := range all {
		if m.Reachable {
			up++
		}
	}
	if s.Leader == "" {
		list = append(list, fmt.Sprintf("There is no leader: locks cannot be acquired or released. %d of %d nodes are reachable; quorum is %d.", up, len(all), len(all)/2+1))
	}
	for _, m := range s.Members {
		switch {
		case m.Problem == lockcluster.ProblemOtherKey:
			list = append(list, fmt.Sprintf("Node %s: %s.", m.ID, m.Problem))
		case !m.Reachable && up == len(all)/2+1 && len(all) > 1 && m.Suffrage == "voter":
			list = append(list, fmt.Sprintf("Node %s is unreachable. One more failure loses quorum.", m.ID))
		case !m.Reachable:
			list = append(list, fmt.Sprintf("Node %s is unreachable.", m.ID))
		case m.Problem != "":
			list = append(list, fmt.Sprintf("Node %s: %s.", m.ID, strings.TrimSuffix(m.Problem, ".")))
		}
	}
	for _, note := range s.Notes {
		list = append(list, sentence(note))
	}
	return list
}

// sentence makes one of a note.
func sentence(note string) string {
	return strings.ToUpper(note[:min(1, len(note))]) + strings.TrimSuffix(note[min(1, len(note)):], ".") + "."
}

// Age says how long ago t was, in the two largest units.
func Age(now, t time.Time) string {
	if t.IsZero() {
		return "not known"
	}
	d := max(now.Sub(t), 0)
	days, hours, minutes := int(d.Hours())/24, int(d.Hours())%24, int(d.Minutes())%60
	switch {
	case days > 0:
		return fmt.Sprintf("%d d %d h", days, hours)
	case hours > 0:
		return fmt.Sprintf("%d h %d min", hours, minutes)
	case minutes > 0:
		return fmt.Sprintf("%d min", minutes)
	}
	return fmt.Sprintf("%d s", int(d.Seconds()))
}

// place names a lock's place within its repository.
func place(k lockcluster.Key) string {
	parts := []string{k.Path, k.Workspace}
	if k.Project != "" {
		parts = append(parts, k.Project)
	}
	return strings.Join(parts, " · ")
}
