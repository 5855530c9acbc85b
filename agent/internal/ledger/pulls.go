package ledger

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/lockcluster/lockcluster"
)

// Claim makes a replica the owner, unless the owner record has changed since it was read as previous.
// It then returns the zero fence.
func (s *Store) Claim(ctx context.Context, id PullID, previous Owner, by Replica) (Fence, error) {
	index, err := s.commit(ctx, Fence{id, previous.Revision}.conditions(), s.put(ownerPrefix+id.Key(), encode(Owner{Name: by.Name, Boot: by.Boot})))
	if errors.Is(err, errConflict) {
		return Fence{}, nil
	}
	return Fence{id, index}, err
}

// Release gives up an ownership in favour of the replica with that name, if it is available.
func (s *Store) Release(ctx context.Context, f Fence, to string) error {
	return s.fenced(ctx, f, s.put(ownerPrefix+f.Pull.Key(), encode(Owner{Name: to})))
}

// Forget gives up an ownership and deletes the state. The history stays.
func (s *Store) Forget(ctx context.Context, f Fence) error {
	return s.fenced(ctx, f, s.remove(ownerPrefix+f.Pull.Key()), s.remove(statePrefix+f.Pull.Key()))
}

func (s *Store) fenced(ctx context.Context, f Fence, requests ...lockcluster.Request) error {
	_, err := s.commit(ctx, f.conditions(), requests...)
	if errors.Is(err, errConflict) {
		return cmp.Or(s.Check(ctx, f), err)
	}
	return err
}

// State returns the state of a pull request, the zero value if there is none.
func (s *Store) State(ctx context.Context, id PullID) (State, error) {
	doc, err := s.get(ctx, statePrefix+id.Key())
	if doc == nil {
		return State{}, err
	}
	state, err := decodeState(doc)
	state.revision = doc.Revision
	return state, err
}

// States returns the states of all pull requests, and separately the pull requests whose record cannot be read.
// It skips a record whose key names no pull request.
func (s *Store) States(ctx context.Context) (states map[PullID]State, unreadable []PullID, err error) {
	docs, err := s.Client.ListDocuments(ctx, s.books(), statePrefix)
	if err != nil {
		return nil, nil, err
	}
	states = make(map[PullID]State, len(docs))
	for i := range docs {
		id, ok := ParsePullID(strings.TrimPrefix(docs[i].Key, statePrefix))
		if !ok {
			continue
		}
		if state, err := decodeState(&docs[i]); err == nil {
			states[id] = state
		} else {
			unreadable = append(unreadable, id)
		}
	}
	return states, unreadable, nil
}

// Save stores the state and its new events and removes the entries from the inbox, atomically. It returns the log index.
// After an error it may be called again. An earlier attempt that arrives late has no effect.
func (s *Store) Save(ctx context.Context, f Fence, state *State, done ...Entry) (uint64, error) {
	key := statePrefix + f.Pull.Key()
	requests, err := s.historyWrites(ctx, f.Pull, &state.history)
	if err != nil {
		return 0, err
	}
	requests = append(requests, s.put(key, encode(state)))
	for _, e := range done {
		requests = append(requests, s.dequeue(e)...)
	}
	for {
		index, err := s.commit(ctx, append(f.conditions(), unchanged(key, state.revision)), requests...)
		if err == nil {
			state.revision, state.history.unsaved = index, false
		}
		if !errors.Is(err, errConflict) {
			return index, err
		}
		doc, err := s.get(ctx, key)
		if err := cmp.Or(err, s.Check(ctx, f)); err != nil {
			return 0, err
		}
		state.revision = revisionOf(doc) // an attempt with an unknown outcome had succeeded
	}
}

// ViewOf reads a view with the replicas, the inbox and the owner of one pull request. Its parts are of different moments.
func (s *Store) ViewOf(ctx context.Context, id PullID) (*View, error) {
	v := newView()
	for _, prefix := range []string{entryPrefix, replicaPrefix} {
		docs, err := s.Client.ListDocuments(ctx, s.books(), prefix)
		if err != nil {
			return nil, err
		}
		for i := range docs {
			v.add(&docs[i])
		}
	}
	owner, err := s.get(ctx, ownerPrefix+id.Key())
	if owner != nil {
		v.add(owner)
	}
	return v, err
}
