package state_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// In every agent namespace, a rewind drops webhooks and replicas, wraps the states, and gives the rest a new revision.
func TestRewindKeepsPullRecords(t *testing.T) {
	type records = map[string]string
	const index = 1000
	namespaces := []string{lockcluster.AgentNamespace(lockcluster.DefaultNamespace), lockcluster.AgentNamespace("db1")}
	fill := func(values records) *state.Mem {
		r := newKeepRig(t)
		r.want(lockcluster.StatusStored, lockcluster.PutDocument{Namespace: "db1", Key: "body/1", Value: []byte("a user's")})
		for _, ns := range namespaces {
			r.want(lockcluster.StatusStored, lockcluster.PutDocument{Namespace: ns, Key: "w/replica/a", Value: []byte("{}"), TTL: time.Minute})
			for key, value := range values {
				r.want(lockcluster.StatusStored, lockcluster.PutDocument{Namespace: ns, Key: key, Value: []byte(value)})
			}
		}
		return r.mem
	}
	older := records{
		"installation": "i", "w/inbox/1": "apply", "body/1/0": "apply", "history/1": "short",
		"w/owner/1": "a", "state/1": "1", "w/owner/2": "a", "state/2": strings.Repeat("2", lockcluster.ValueSizeMax),
	}
	newer := records{"w/inbox/2": "apply", "history/1": "long", "w/owner/1": "b", "state/1": "11", "w/owner/2": "b", "state/2": "22", "w/owner/3": "b"}
	for cause, want := range map[state.RewindCause]records{
		state.RewindRecovery: {
			"installation": "i", "history/1": "short", "w/owner/1": "a", "w/owner/2": "a",
			"state/1": `{"Rewound":"recovery","Earlier":[1]}`, "state/2": `{"Rewound":"recovery","Earlier":[]}`,
		},
		state.RewindRestore: {
			"installation": "i", "history/1": "long", "w/owner/1": "b", "w/owner/2": "b", "w/owner/3": "b",
			"state/1": `{"Rewound":"restore","Earlier":[1,11]}`, "state/2": `{"Rewound":"restore","Earlier":[22]}`, "state/3": `{"Rewound":"restore","Earlier":[]}`,
		},
	} {
		mem := fill(older)
		mem.Update(index, 1, func(tx state.Tx) { state.Rewind{Cause: cause, Index: index}.RaiseEpoch(tx, fill(newer).View()) })
		for _, ns := range namespaces {
			got := records{}
			state.Documents(mem.View(), ns, "", func(d *lockcluster.Document) bool {
				got[d.Key] = string(d.Value)
				if d.Revision != index {
					t.Errorf("%s: %s has revision %d", cause, d.Key, d.Revision)
				}
				return true
			})
			if !maps.Equal(got, want) {
				t.Errorf("%s: %s has %.80q, want %q", cause, ns, got, want)
			}
		}
		if d := state.GetDocument(mem.View(), "db1", "body/1"); d == nil || d.Revision == index {
			t.Errorf("%s: a user's document has become %+v", cause, d)
		}
		if err := state.CheckInvariants(mem.View()); err != nil {
			t.Errorf("%s: %v", cause, err)
		}
	}
}
