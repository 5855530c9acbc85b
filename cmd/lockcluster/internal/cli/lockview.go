package cli

import (
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/lockcluster/lockcluster"
)

// lockView is a lock as the command line shows it.
type lockView struct {
	lockcluster.LockView

	kind lockcluster.Kind
	by   string // the owner in full
	age  string // how long it is held; only of a single lock
	// endless: no lease, session or pull request ends it
	endless bool
}

func viewOf(l *lockcluster.Lock, s *systems) *lockView {
	if l == nil {
		return nil
	}
	v := &lockView{LockView: l.View(), kind: l.Kind, by: l.Owner.String(), endless: l.Kind == lockcluster.KindHeld && l.Session == ""}
	v.System = s.of(l)
	return v
}

// holder names the holder shortly: "#4" or the owner id.
func (v *lockView) holder() string { return shortOwner(v.Owner, v.Pull) }

// shortOwner names an owner by its id, or as "#4".
func shortOwner(id string, pull int) string {
	if id != "" {
		return id
	}
	return "#" + strconv.Itoa(pull)
}

// heldBy says who or what keeps others from taking the lock.
func (v *lockView) heldBy() string {
	by := visible(v.by)
	if v.User != "" {
		by += " (" + visible(v.User) + ")"
	}
	switch v.kind {
	case lockcluster.KindDelayed:
		return "blocked by the lock-delay of an expired session of " + by
	case lockcluster.KindReserved:
		if v.ExpiresAt != nil {
			return "kept for its previous holder, " + by + ","
		}
		return "reserved for " + by + ", who waits for other locks,"
	case lockcluster.KindMaintenance:
		return "under maintenance by " + visible(v.User)
	}
	return "held by " + by
}

var lockColumns = []string{"KEY", "HOLDER", "USER", "TOKEN", "ACQUIRED", "EXPIRES"}

func (v *lockView) cells() []string {
	expires := "never"
	if v.ExpiresAt != nil {
		expires = shortTime(*v.ExpiresAt)
	}
	return []string{v.Key, v.holder(), v.User, v.Token, shortTime(v.AcquiredAt), expires}
}

func shortTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format("2006-01-02 15:04:05Z")
}

// shortTimeOf is [shortTime] of a time in a JSON document.
func shortTimeOf(text string) string {
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return text
	}
	return shortTime(t)
}

// details writes a lock line by line.
func (v *lockView) details(w io.Writer) {
	t := newTable(w)
	owner := v.Owner
	if owner == "" {
		owner = fmt.Sprintf("pull request #%d of %s", v.Pull, v.Repo)
	}
	if v.Host != "" {
		owner += " at " + v.Host
	}
	expires := "never"
	if v.ExpiresAt != nil {
		expires = shortTime(*v.ExpiresAt)
	}
	for _, line := range [][]string{
		{"key", v.Key},
		{"namespace", v.Namespace},
		{"repository", v.Repo},
		{"path", v.Path},
		{"workspace", v.Workspace},
		{"project", v.Project},
		{"held by", owner},
		{"user", v.User},
		{"kind", v.Kind},
		{"priority", v.Priority},
		{"token", v.Token},
		{"acquired", shortTime(v.AcquiredAt)},
		{"expires", expires},
	} {
		t.row(line...)
	}
	if v.age != "" {
		t.row("held for", v.age)
	}
	if v.Reason != "" {
		t.row("reason", v.Reason)
	}
	if v.Waiting > 0 {
		t.row("queue", waitText(v.Waiting))
	}
	t.flush()
}
