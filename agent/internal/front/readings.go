package front

import (
	"maps"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// readingAge is how long a reading is kept at least. Atlantis sends its DEL right after the GET.
const readingAge = time.Minute

// reading is the grant that a GET has returned, and that a DEL of the same key therefore means.
type reading struct {
	token lockcluster.Token
	pull  Pull
	at    time.Time
}

// readings are shared by all connections, because go-redis may send a GET and its DEL over different ones.
type readings struct {
	mu    sync.Mutex // guards what follows
	byKey map[string]reading
	swept time.Time
}

// note records a reading, unless a GET that began later has already returned a newer grant.
func (r *readings) note(key string, token lockcluster.Token, pull Pull, began time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.swept) > readingAge {
		maps.DeleteFunc(r.byKey, func(_ string, old reading) bool { return now.Sub(old.at) > readingAge })
		r.swept = now
	}
	if r.byKey == nil {
		r.byKey = map[string]reading{}
	}
	// Tokens of two systems, as in a migration, are not comparable, so only concurrent GETs are ordered by them.
	if old := r.byKey[key]; old.at.Before(began) || !token.Less(old.token) {
		r.byKey[key] = reading{token, pull, now}
	}
}

func (r *readings) find(key string) (reading, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	found, ok := r.byKey[key]
	return found, ok
}

// pullNotes remember what happened to a pull request since its status was last written or deleted.
type pullNotes struct {
	mu     sync.Mutex // guards what follows
	unread map[ledger.PullID]bool
	kept   map[ledger.PullID]map[string]lockcluster.Token // by key text
}

// setUnread records whether the last GET of the status has failed.
func (n *pullNotes) setUnread(id ledger.PullID, failed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.unread == nil {
		n.unread = map[ledger.PullID]bool{}
	}
	if delete(n.unread, id); failed {
		n.unread[id] = true
	}
}

// setKept records a lock that is kept for a re-plan, or with the zero token that it was taken again.
func (n *pullNotes) setKept(id ledger.PullID, text string, token lockcluster.Token) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if token.IsZero() {
		delete(n.kept[id], text)
		return
	}
	if n.kept == nil {
		n.kept = map[ledger.PullID]map[string]lockcluster.Token{}
	}
	if n.kept[id] == nil {
		n.kept[id] = map[string]lockcluster.Token{}
	}
	n.kept[id][text] = token
}

// take returns the notes on a pull request and forgets them.
func (n *pullNotes) take(id ledger.PullID) (unread bool, kept map[string]lockcluster.Token) {
	n.mu.Lock()
	defer n.mu.Unlock()
	unread, kept = n.unread[id], n.kept[id]
	delete(n.unread, id)
	delete(n.kept, id)
	return unread, kept
}
