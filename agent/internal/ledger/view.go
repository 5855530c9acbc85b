package ledger

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/space"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// ErrInboxFull means that a limit of the inbox is reached.
var ErrInboxFull = errors.New("the inbox is full")

// View is the replicas, owners and inbox at one log index.
type View struct {
	Index    uint64
	Replicas map[string]Replica // by name
	Drained  map[string]bool    // by name; it outlasts a restart
	Owners   map[PullID]Owner
	Inbox    map[PullID][]Entry // oldest first; never empty

	entries map[string]Entry // by name
	bytes   int
}

func newView() *View {
	return &View{
		Replicas: map[string]Replica{}, Drained: map[string]bool{}, Owners: map[PullID]Owner{},
		Inbox: map[PullID][]Entry{}, entries: map[string]Entry{},
	}
}

// View reads a current view.
func (s *Store) View(ctx context.Context) (*View, error) {
	docs, err := s.Client.ListDocuments(ctx, s.books(), watched)
	v := newView()
	v.apply(client.DocumentChanges{Changed: docs})
	return v, err
}

// apply ignores records that cannot be read.
func (v *View) apply(changes client.DocumentChanges) {
	v.Index = changes.Index
	for _, key := range changes.Deleted {
		v.remove(key)
	}
	for i := range changes.Changed {
		v.remove(changes.Changed[i].Key)
		v.add(&changes.Changed[i])
	}
}

func (v *View) add(doc *lockcluster.Document) {
	if name, ok := strings.CutPrefix(doc.Key, replicaPrefix); ok {
		if r, err := decode[Replica](doc); err == nil {
			v.Replicas[name] = r
		}
	} else if name, ok := strings.CutPrefix(doc.Key, drainedPrefix); ok && string(doc.Value) == "true" {
		v.Drained[name] = true
	} else if key, ok := strings.CutPrefix(doc.Key, ownerPrefix); ok {
		id, _ := ParsePullID(key)
		if o, err := decode[Owner](doc); err == nil && id.Validate() == nil {
			o.Revision = doc.Revision
			v.Owners[id] = o
		}
	} else if name, ok := strings.CutPrefix(doc.Key, entryPrefix); ok {
		if e, err := decode[Entry](doc); err == nil && e.Pull.Validate() == nil {
			e.Name, e.Revision = name, doc.Revision
			v.entries[name], v.bytes = e, v.bytes+e.Size
			at, _ := slices.BinarySearchFunc(v.Inbox[e.Pull], e, func(a, b Entry) int { return cmp.Compare(a.Revision, b.Revision) })
			v.Inbox[e.Pull] = slices.Insert(v.Inbox[e.Pull], at, e)
		}
	}
}

func (v *View) remove(key string) {
	if name, ok := strings.CutPrefix(key, replicaPrefix); ok {
		delete(v.Replicas, name)
	} else if name, ok := strings.CutPrefix(key, drainedPrefix); ok {
		delete(v.Drained, name)
	} else if key, ok := strings.CutPrefix(key, ownerPrefix); ok {
		id, _ := ParsePullID(key)
		delete(v.Owners, id)
	}
	if name, ok := strings.CutPrefix(key, entryPrefix); ok {
		e := v.entries[name]
		delete(v.entries, name)
		v.bytes -= e.Size
		if v.Inbox[e.Pull] = slices.DeleteFunc(v.Inbox[e.Pull], func(o Entry) bool { return o.Name == name }); len(v.Inbox[e.Pull]) == 0 {
			delete(v.Inbox, e.Pull)
		}
	}
}

// Pending returns the number of entries in the inbox.
func (v *View) Pending() int { return len(v.entries) }

// Admits returns [ErrInboxFull] unless there is room for a webhook of that size.
func (v *View) Admits(id PullID, size int) error {
	if len(v.entries) >= EntriesMax || len(v.Inbox[id]) >= PullEntriesMax || v.bytes+size > InboxBytesMax {
		return ErrInboxFull
	}
	return nil
}

// OwnerOf returns the running replica that owns a pull request.
func (v *View) OwnerOf(id PullID) (Replica, bool) {
	o := v.Owners[id]
	r, ok := v.Replicas[o.Name]
	return r, ok && r.Boot == o.Boot
}

// Available returns the sorted names of the replicas that take pull requests. Drained replicas do if no other can.
// Disk space only narrows that choice: an older agent ignores it, and each would otherwise wait for the other's claim.
func (v *View) Available() []string {
	running := slices.DeleteFunc(slices.Sorted(maps.Keys(v.Replicas)), func(name string) bool { return v.Replicas[name].Stopping })
	if rest := slices.DeleteFunc(slices.Clone(running), func(name string) bool { return v.Drained[name] }); len(rest) > 0 {
		running = rest
	}
	least := space.Full
	for _, name := range running {
		least = min(least, v.Replicas[name].Shortage)
	}
	return slices.DeleteFunc(running, func(name string) bool { return v.Replicas[name].Shortage > least })
}

// Load returns the number of pull requests of each replica.
func (v *View) Load() map[string]int {
	load := map[string]int{}
	for id := range v.Owners {
		if r, ok := v.OwnerOf(id); ok {
			load[r.Name]++
		}
	}
	return load
}

// Mirror keeps a [View] up to date.
type Mirror struct {
	mu      sync.RWMutex // guards what follows
	view    *View
	heard   time.Time
	changed chan struct{}
}

// NewMirror returns a mirror that is empty until [Mirror.Follow] runs.
func NewMirror() *Mirror { return &Mirror{view: newView(), changed: make(chan struct{})} }

// Follow updates the mirror until ctx ends.
func (m *Mirror) Follow(ctx context.Context, s *Store) {
	for {
		_ = s.Client.WatchDocuments(ctx, s.books(), watched, m.apply) // the heartbeat reports an unreachable cluster
		if !Sleep(ctx, retryPause) {
			return
		}
	}
}

func (m *Mirror) apply(changes client.DocumentChanges) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if changes.Reset {
		m.view = newView()
	}
	m.view.apply(changes)
	m.heard = time.Now()
	if changes.Reset || len(changes.Changed)+len(changes.Deleted) > 0 {
		close(m.changed)
		m.changed = make(chan struct{})
	}
}

// Read calls f with the view, which f must neither change nor keep. The channel is closed at the next change.
func (m *Mirror) Read(f func(*View)) (changed <-chan struct{}) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	f(m.view)
	return m.changed
}

// silenceMax is three times the interval at which a node confirms an unchanged view.
const silenceMax = 1500 * time.Millisecond

// Current reports whether the view was confirmed a moment ago.
func (m *Mirror) Current() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return time.Since(m.heard) < silenceMax
}

// syncPoll is the interval at which [Mirror.Sync] looks at the index, which also advances without a change.
const syncPoll = 10 * time.Millisecond

// Sync waits until the view contains every change that was acknowledged before the call, or ctx ends.
func (m *Mirror) Sync(ctx context.Context, s *Store) error {
	return Retry(ctx, func() error {
		_, read, err := s.Client.GetDocument(ctx, s.books(), watched) // only for its index
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, 2*silenceMax) // a restored cluster may never reach that index
		defer cancel()
		for reached := false; ; {
			if m.Read(func(v *View) { reached = v.Index >= read.Index }); reached {
				return nil
			}
			if !Sleep(ctx, syncPoll) {
				return ctx.Err()
			}
		}
	})
}

// Replicas returns the running replicas, sorted by name.
func (m *Mirror) Replicas() (all []Replica) {
	m.Read(func(v *View) {
		all = slices.SortedFunc(maps.Values(v.Replicas), func(a, b Replica) int { return cmp.Compare(a.Name, b.Name) })
	})
	return all
}
