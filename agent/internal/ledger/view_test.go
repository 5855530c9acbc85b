package ledger

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

func pullNumber(n int) PullID { return PullID{"forge.example", "acme/infra", n} }

func putRecord[T any](v *View, key string, revision uint64, record T) {
	v.apply(client.DocumentChanges{Changed: []lockcluster.Document{{Key: key, Revision: revision, Value: encode(record)}}})
}

func TestViewOrdersTheInbox(t *testing.T) {
	v, id := newView(), pullNumber(1)
	for name, revision := range map[string]uint64{"a": 7, "b": 5, "c": 6} {
		putRecord(v, entryPrefix+name, revision, Entry{Pull: id, Size: 10})
	}
	putRecord(v, entryPrefix+"b", 5, Entry{Pull: id, Size: 10}) // a watch may repeat a change
	putRecord(v, entryPrefix+"unreadable", 8, "text")
	putRecord(v, entryPrefix+"outside", 9, Entry{Pull: PullID{"forge.example", "../infra", 1}})
	var names []string
	for _, e := range v.Inbox[id] {
		names = append(names, e.Name)
	}
	if !slices.Equal(names, []string{"b", "c", "a"}) || v.Pending() != 3 || v.bytes != 30 {
		t.Errorf("order %q, %d entries, %d bytes", names, v.Pending(), v.bytes)
	}
	v.apply(client.DocumentChanges{Deleted: []string{entryPrefix + "a", entryPrefix + "b", entryPrefix + "c", entryPrefix + "unreadable"}})
	if len(v.Inbox) != 0 || v.Pending() != 0 || v.bytes != 0 {
		t.Errorf("not empty: %+v", v)
	}
}

func TestViewLimitsTheInbox(t *testing.T) {
	v, other := newView(), pullNumber(EntriesMax)
	expect := func(id PullID, size int, want error) {
		t.Helper()
		if err := v.Admits(id, size); !errors.Is(err, want) {
			t.Fatalf("%d bytes for %s with %d entries: got %v, want %v", size, id, v.Pending(), err, want)
		}
	}
	for n := range EntriesMax {
		id := pullNumber(1 + n/PullEntriesMax)
		expect(id, InboxBytesMax-n, nil)
		expect(id, InboxBytesMax-n+1, ErrInboxFull)
		putRecord(v, entryPrefix+strconv.Itoa(n), uint64(n+1), Entry{Pull: id, Size: 1})
		if n == PullEntriesMax {
			expect(pullNumber(1), 0, ErrInboxFull)
		}
	}
	expect(other, 0, ErrInboxFull)
}

func TestViewCountsOnlyRunningOwners(t *testing.T) {
	v := newView()
	putRecord(v, replicaPrefix+"a", 1, Replica{Name: "a", Boot: "now"})
	for i, o := range []Owner{{Name: "a", Boot: "now"}, {Name: "a", Boot: "earlier"}, {Name: "a"}, {Name: "gone", Boot: "now"}} {
		putRecord(v, ownerPrefix+pullNumber(i+1).Key(), 2, o)
		if _, owned := v.OwnerOf(pullNumber(i + 1)); owned != (i == 0) {
			t.Errorf("%+v: owned = %t", o, owned)
		}
	}
	if load := v.Load(); !maps.Equal(load, map[string]int{"a": 1}) {
		t.Errorf("load %v", load)
	}
}

func TestViewUsesDrainedReplicasLast(t *testing.T) {
	v := newView()
	expect := func(want ...string) {
		t.Helper()
		if got := v.Available(); !slices.Equal(got, want) {
			t.Fatalf("available %q, want %q", got, want)
		}
	}
	putRecord(v, replicaPrefix+"b", 1, Replica{Name: "b"})
	putRecord(v, replicaPrefix+"a", 2, Replica{Name: "a"})
	putRecord(v, drainedPrefix+"a", 3, true)
	expect("b")
	putRecord(v, drainedPrefix+"a", 4, false)
	expect("a", "b")
	putRecord(v, drainedPrefix+"a", 5, true)
	putRecord(v, replicaPrefix+"b", 6, Replica{Name: "b", Stopping: true})
	expect("a")
	v.apply(client.DocumentChanges{Deleted: []string{replicaPrefix + "a"}})
	expect()
}

func TestPullIDStaysInsideTheDataDirectory(t *testing.T) {
	for repo, valid := range map[string]bool{
		"acme/infra": true, "group/sub/infra": true, "acme/.github": true,
		"": false, "../infra": false, "acme/..": false, "/acme/infra": false, "acme//infra": false, "acme/./infra": false,
		`acme\infra`: false, "acme/a\nb": false, "acme/.git": false, ".lockcluster/infra": false, "acme/\xff": false,
	} {
		if err := (PullID{"forge.example", repo, 1}).Validate(); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid = %t", repo, err, valid)
		}
	}
}
