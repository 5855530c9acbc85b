package ledger

import (
	"context"
	"slices"

	"github.com/lockcluster/lockcluster"
)

// Rewind is why the cluster may lack changes that agents have acted on. The values are stored, the first two by the nodes.
type Rewind string

// The rewinds.
const (
	RewindRecovery Rewind = "recovery"
	RewindRestore  Rewind = "restore"
	RewindLoss     Rewind = "loss" // an owner has seen that changes are missing
)

// stateRecord is a state, or after a rewind an envelope with only Rewound and Earlier. Agents of level 0 take that for an
// empty state. The next owner's first save replaces it.
type stateRecord struct {
	State
	Earlier []stateRecord `json:",omitempty"` // oldest first
}

func decodeState(doc *lockcluster.Document) (State, error) {
	record, err := decode[stateRecord](doc)
	return record.unwrap(), err
}

// unwrap returns the newest state in an envelope, with the unknown applies and the waits of all.
func (r stateRecord) unwrap() State {
	merged := r.State
	for _, earlier := range r.Earlier {
		s := earlier.unwrap()
		s.ApplyUnknown = s.ApplyUnknown || merged.ApplyUnknown || merged.Applying()
		s.Queue.Waits = slices.Concat(merged.Queue.Waits, s.Queue.Waits)
		s.Queue.Granted = slices.Concat(merged.Queue.Granted, s.Queue.Granted)
		if s.Rewound == "" || merged.Rewound != RewindRecovery { // a recovery does not make a stale state current
			s.Rewound = merged.Rewound
		}
		s.Ownership, s.Seal = 0, Seal{}
		merged = s
	}
	return merged
}

// Reclaim follows an ownership that has ended without a handover. If a rewind has lost the owner's last state, and no
// successor has saved one since, it stores that state and makes the replica the owner again. It is idempotent.
func (s *Store) Reclaim(ctx context.Context, f Fence, last *State, by Replica) error {
	if last.Ownership != f.Revision || last.Closed {
		return nil
	}
	stored, err := s.State(ctx, f.Pull)
	if err != nil {
		return err
	}
	// An apply that starts by the fallback shares the generation of the command before it.
	lost := stored.Rewound != "" && (stored.Generation != last.Generation || last.Applying() && !stored.Applying())
	if stored.revision == 0 && last.history.loaded { // a successor that deletes the state leaves the history
		summary, err := s.get(ctx, summaryPrefix+historyName(f.Pull))
		if err != nil {
			return err
		}
		lost = summary == nil
	}
	if !lost {
		return nil
	}
	key := statePrefix + f.Pull.Key()
	envelope := stateRecord{State{Rewound: RewindLoss}, []stateRecord{{State: stored}, {State: *last}}}
	_, err = s.commit(ctx, []lockcluster.Condition{unchanged(key, stored.revision)},
		s.put(key, encode(envelope)), s.put(ownerPrefix+f.Pull.Key(), encode(Owner{Name: by.Name, Boot: by.Boot})))
	return err
}
