package ledger

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/compat"
)

// A pull request keeps the host name under which it was first stored. This file resolves its other names to that one.

const (
	// hostPrefix begins the record by which replicas agree on the id of a new pull request.
	hostPrefix = "host/"
	// hostAge is far above the time from that agreement to the pull request's first entry in the inbox.
	hostAge = 10 * time.Minute
)

// PullOfLock is [PullOf] with the host from the lock's value: on a forge with aliases, the owner has none.
func PullOfLock(o lockcluster.Owner, value []byte) (id PullID, ok bool) {
	id, ok = PullOf(o)
	if ok && id.Host == "" {
		record, _ := compat.DecodeLock(value) // an unreadable one has no host
		id.Host = record.Pull.BaseRepo.VCSHost.Hostname
	}
	return id, ok
}

// Among returns the one of stored that id stands for, or else id and false. An empty host matches any. An older agent
// may have stored several: an equal one is preferred.
func (id PullID) Among(forges forge.Accounts, stored iter.Seq[PullID]) (match PullID, found bool) {
	match = id
	for other := range stored {
		switch {
		case other == id:
			return id, true
		case other.Number != id.Number || other.Repo != id.Repo, found && match.Host < other.Host:
		case id.Host == "", forges.Aliased(id.Host, id.Repo) != "" && forges.Aliased(other.Host, id.Repo) != "":
			match, found = other, true
		}
	}
	return match, found
}

// Resolve is [PullID.Among] the pull requests that have an owner record or an entry.
func (v *View) Resolve(forges forge.Accounts, id PullID) (_ PullID, found bool) {
	if _, owned := v.Owners[id]; owned {
		return id, true
	}
	id, found = id.Among(forges, maps.Keys(v.Owners))
	if found {
		return id, true
	}
	return id.Among(forges, maps.Keys(v.Inbox))
}

// ResolveHolders merges the holders that are one pull request.
func (v *View) ResolveHolders(forges forge.Accounts, holders []Holder) (merged []Holder) {
	waiters := map[PullID]int{}
	for _, h := range holders {
		id, _ := v.Resolve(forges, h.Pull)
		waiters[id] += h.Waiters
	}
	for id, n := range waiters {
		merged = append(merged, Holder{id, n})
	}
	return merged
}

// Identify returns the id under which a pull request is stored, or is to be. Concurrent calls agree.
func (s *Store) Identify(ctx context.Context, forges forge.Accounts, id PullID) (PullID, error) {
	if forges.Aliased(id.Host, id.Repo) == "" {
		return id, nil
	}
	former, err := s.formerID(ctx, forges, id)
	if err != nil {
		return id, err
	}
	return s.Propose(ctx, forges, former)
}

// Propose returns id, unless the agents use another one for that pull request.
func (s *Store) Propose(ctx context.Context, forges forge.Accounts, id PullID) (PullID, error) {
	if forges.Aliased(id.Host, id.Repo) == "" {
		return id, nil
	}
	v, err := s.View(ctx)
	proposed, found := v.Resolve(forges, id)
	if err != nil || found {
		return proposed, err
	}
	for key := hostPrefix + id.String(); ; {
		doc, err := s.get(ctx, key)
		if doc != nil {
			proposed.Host, err = decode[string](doc)
		}
		if err != nil {
			return id, err
		}
		record := s.put(key, encode(proposed.Host))
		record.TTL = hostAge
		_, err = s.commit(ctx, []lockcluster.Condition{unchanged(key, revisionOf(doc))}, record)
		if !errors.Is(err, errConflict) {
			return proposed, err
		}
	}
}

// AtAPI returns the id under which Atlantis executes comments, as far as the settings show it. Atlantis alone can leave
// a status under each host name, and an apply reads this one.
func (id PullID) AtAPI(forges forge.Accounts) PullID {
	if kind := forges.Aliased(id.Host, id.Repo); kind != "" {
		id.Host = forges.Host(kind)
	}
	return id
}

// formerID returns the id of a pull request's history or imported status, or else id.
func (s *Store) formerID(ctx context.Context, forges forge.Accounts, id PullID) (PullID, error) {
	ids, err := s.WithHistory(ctx, id.Repo, id.Number)
	former, found := id.Among(forges, slices.Values(ids))
	if err != nil || found {
		return former, err
	}
	status, err := s.Status(ctx, id)
	if err != nil {
		return id, err
	}
	ids = []PullID{id.AtAPI(forges), id}
	for _, l := range status.Locks {
		if holder, ok := HolderOf(&l); ok && forges.Aliased(holder.Host, id.Repo) != "" && !slices.Contains(ids, holder) {
			ids = append(ids, holder)
		}
	}
	for _, candidate := range ids {
		doc, _, err := s.Client.GetDocument(ctx, s.Namespace, candidate.Key())
		if err != nil || doc != nil {
			return candidate, err
		}
	}
	return id, nil
}
