package ledger

import (
	"bytes"
	"errors"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// The nodes and this package agree on keys and envelope. A new cluster's own state hides no apply of the backup.
func TestRestoredRecords(t *testing.T) {
	t.Parallel()
	ctx, id := t.Context(), pullNumber(1)
	old, fresh := startStore(t), startStore(t, "--enhanced-locking-backend=boltdb")
	applying := State{Seal: Seal{Digest: "d"}, Running: []Command{{Command: forge.Command{Name: forge.Apply}}}}
	fences := map[*Store]Fence{}
	for s, state := range map[*Store]State{old: applying, fresh: {}} {
		must(t, s.Enqueue(ctx, Entry{Pull: id}, forge.Webhook{}))
		fences[s], _ = inquired(t, s, id)
		state.Record(Event{Outcome: "started"})
		_, err := s.Save(ctx, fences[s], &state)
		must(t, err)
	}
	var backup bytes.Buffer
	must(t, old.Client.SnapshotSave(ctx, &backup))
	for _, s := range []*Store{old, fresh, fresh} {
		_, err := s.Client.SnapshotRestore(ctx, bytes.NewReader(backup.Bytes()))
		must(t, err)
		state, err := s.State(ctx, id)
		if err != nil || state.Rewound != RewindRestore || !state.ApplyUnknown && !state.Applying() || state.Seal != (Seal{}) {
			t.Errorf("state %+v, error %v", state, err)
		}
		if err := s.Check(ctx, fences[s]); !errors.Is(err, ErrFenced) {
			t.Errorf("the earlier fence: %v", err)
		}
		for prefix, want := range map[string]int{entryPrefix: 0, bodyPrefix: 0, inquiryPrefix: 0, ownerPrefix: 1, historyPrefix: 1} {
			if docs, err := s.Client.ListDocuments(ctx, s.books(), prefix); err != nil || len(docs) != want {
				t.Errorf("%d records in %s, want %d (error: %v)", len(docs), prefix, want, err)
			}
		}
	}
}

func TestRecoveryDoesNotHideARestore(t *testing.T) {
	raw := `{"Rewound":"recovery","Earlier":[{"Rewound":"restore","Earlier":[{"ApplyUnknown":true}]}]}`
	if s, err := decodeState(&lockcluster.Document{Value: []byte(raw)}); err != nil || s.Rewound != RewindRestore || !s.ApplyUnknown {
		t.Errorf("state %+v, error %v", s, err)
	}
}

// A former owner stores its state only if the cluster has lost it.
func TestReclaim(t *testing.T) {
	t.Parallel()
	s, ctx := startStore(t), t.Context()
	for i, c := range []struct {
		name, state string
		deleted     string // a prefix
		running     []Command
		want        Rewind
	}{
		{name: "taken over", state: `{"Generation":"next"}`},
		{name: "closed by a successor"},
		{name: "recovered whole", state: `{"Rewound":"recovery","Earlier":[{"Generation":"last"}]}`, want: RewindRecovery},
		{name: "recovered stale", state: `{"Rewound":"recovery","Earlier":[{"Generation":"first"}]}`, want: RewindLoss},
		{
			name: "recovered without its apply", state: `{"Rewound":"recovery","Earlier":[{"Generation":"last"}]}`,
			running: []Command{{Command: forge.Command{Name: forge.Apply}}}, want: RewindLoss,
		},
		{name: "unknown to the cluster", deleted: summaryPrefix, want: RewindLoss},
	} {
		id := pullNumber(i + 1)
		f, _ := inquired(t, s, id)
		last := State{Ownership: f.Revision, Generation: "last", ApplyUnknown: true, Running: c.running}
		last.Record(Event{Outcome: "started"})
		_, err := s.Save(ctx, f, &last)
		must(t, errors.Join(err, s.Forget(ctx, f)))
		mustDo(t, s, s.remove(c.deleted+historyName(id)))
		if c.state != "" {
			putRaw(t, s, map[string]string{statePrefix + id.Key(): c.state})
		}
		must(t, s.Reclaim(ctx, f, &last, Replica{Name: "a", Boot: "A"}))
		if got, err := s.State(ctx, id); err != nil || got.Rewound != c.want || got.ApplyUnknown != (c.want == RewindLoss) {
			t.Errorf("%s: state %+v, error %v", c.name, got, err)
		}
	}
}
