package redis

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/internal/foreign"
)

// Load implements [store.Store].
func (s *server) Load(ctx context.Context) (store.Content, error) {
	keys, err := s.Keys(ctx)
	if err != nil {
		return store.Content{}, store.Unavailable(fmt.Errorf("list the legacy redis: %w", err))
	}
	places, err := s.candidates(ctx, keys)
	if err != nil {
		return store.Content{}, store.Unavailable(fmt.Errorf("read the legacy redis: %w", err))
	}
	c, err := s.Fetch(ctx, places)
	if err != nil {
		return store.Content{}, err
	}
	if err := s.orphans(ctx, &c); err != nil {
		return store.Content{}, store.Unavailable(fmt.Errorf("read the legacy redis: %w", err))
	}
	if c.Unusable, err = s.unusable(ctx, c.Entries); err != nil {
		return store.Content{}, store.Unavailable(err)
	}
	if s.cluster {
		if err := s.checkEmptied(ctx, &c); err != nil {
			return store.Content{}, err
		}
	}
	return c, nil
}

// candidates returns the places of the keys that have one of Atlantis's forms or a side record.
// All other keys belong to other programs and are not read.
func (s *server) candidates(ctx context.Context, keys []string) ([]store.Place, error) {
	var places []store.Place
	others, slots := map[store.Place]bool{}, map[int]bool{}
	for _, key := range keys {
		switch p, ok := placeOf(key); {
		case !ok:
		case p.Kind != lockcluster.RecordDocument || foreign.IsPullStatusKey(key):
			places = append(places, p)
		default:
			others[p], slots[s.slot(p)] = true, true
		}
	}
	for some := range slices.Chunk(slices.Collect(maps.Keys(slots)), fetchChunk) {
		var cmds []*redis.StringSliceCmd
		err := s.pipelined(ctx, func(ctx context.Context, p redis.Pipeliner) {
			for _, slot := range some {
				cmds = append(cmds, p.HKeys(ctx, s.slotKey(sideKey, slot)))
			}
		})
		if err != nil {
			return nil, err
		}
		for _, cmd := range cmds {
			fields, err := cmd.Result()
			if err != nil {
				return nil, err
			}
			for _, field := range fields {
				if p, ok := store.ParseSideKey(field); ok && others[p] {
					places = append(places, p)
				}
			}
		}
	}
	return places, nil
}

// checkEmptied reads the marks of the slots whose records are gone: Load has read
// only those of slots with records.
func (s *server) checkEmptied(ctx context.Context, c *store.Content) error {
	there, gone := map[int]bool{}, maps.Clone(s.used)
	for p, e := range c.Entries {
		if e.Value != nil {
			there[s.slot(p)] = true
		}
	}
	for slot := range there {
		delete(gone, slot) // its marks were read with its records
	}
	id, err := s.sampleID(ctx, gone)
	switch {
	case err != nil:
		return err
	case c.ID != id:
		c.ID = fmt.Sprintf("%q", []string{c.ID, id})
		maps.Copy(s.used, there)
	default:
		s.used = there
	}
	return nil
}

// Fetch implements [store.Store].
func (s *server) Fetch(ctx context.Context, places []store.Place) (store.Content, error) {
	c := store.Content{Entries: make(map[store.Place]store.Entry, len(places))}
	ids := map[string]bool{}
	if len(places) == 0 { // read only the marks
		places = []store.Place{{Kind: lockcluster.RecordDocument, Key: fenceKey}}
	}
	for some := range slices.Chunk(places, fetchChunk) {
		if err := s.fetchSome(ctx, some, &c, ids); err != nil {
			return store.Content{}, store.Unavailable(fmt.Errorf("read the legacy redis: %w", err))
		}
	}
	c.ID = store.Identity{IDs: slices.Sorted(maps.Keys(ids))}.ID()
	delete(c.Entries, store.Place{Kind: lockcluster.RecordDocument, Key: fenceKey})
	c.Tokens = s.tokens
	return c, nil
}

// fetchSome reads the marks of the store after the records: marks that are still
// there prove that the records were not removed before.
func (s *server) fetchSome(ctx context.Context, places []store.Place, c *store.Content, ids map[string]bool) error {
	cmds := make([]*redis.StringCmd, 0, 2*len(places))
	marks := map[int]mark{}
	err := s.pipelined(ctx, func(ctx context.Context, p redis.Pipeliner) {
		for _, at := range places {
			cmds = append(cmds, p.Get(ctx, keyOf(at)),
				p.HGet(ctx, s.slotKey(sideKey, s.slot(at)), at.SideKey()))
		}
		for _, at := range places {
			slot := s.slot(at)
			if _, asked := marks[slot]; !asked {
				marks[slot] = s.queueMark(ctx, p, slot)
			}
		}
	})
	if err != nil {
		return err
	}
	for i, at := range places {
		var e store.Entry
		if e.Value, err = bytesOf(cmds[2*i]); err != nil {
			return err
		}
		if e.Side, err = bytesOf(cmds[2*i+1]); err != nil {
			return err
		}
		if at.Kind == lockcluster.RecordDocument && isWrongType(cmds[2*i].Err()) {
			e = store.Entry{Value: []byte{}} // taken, and not by a document of ours
		}
		c.Entries[at] = e
	}
	for _, m := range marks {
		id, f, t, err := m.read()
		if err != nil {
			return err
		}
		ids[id] = true
		if c.Fence.Less(f) {
			c.Fence = f
		}
		s.tokens = lockcluster.Token{Epoch: max(s.tokens.Epoch, t.Epoch), Counter: max(s.tokens.Counter, t.Counter)}
	}
	return nil
}

// orphans adds the side records whose record another process has removed, so that
// they are removed, too. A cluster keeps them until their key comes back.
func (s *server) orphans(ctx context.Context, c *store.Content) error {
	if s.cluster {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	fields, err := s.client.HKeys(ctx, sideKey).Result()
	if err != nil {
		return err
	}
	for _, field := range fields {
		if p, ok := store.ParseSideKey(field); ok && c.Entries[p].Value == nil {
			c.Entries[p] = store.Entry{Side: []byte{}}
		}
	}
	return nil
}

// unusable lists the keys that have no value as a string, but another one.
func (s *server) unusable(ctx context.Context, entries map[store.Place]store.Entry) ([]store.Unusable, error) {
	var keys []string
	for p, e := range entries {
		if e.Value == nil {
			keys = append(keys, keyOf(p))
		}
	}
	types, err := s.types(ctx, keys)
	var all []store.Unusable
	for key, t := range types {
		p, _ := placeOf(key)
		all = append(all, store.Unusable{Record: store.UnreadableRecord{Bucket: Bucket(p), Key: key, Reason: notString(t)}, Place: p})
	}
	return all, err
}

// Bucket returns the kind of a place's key, as [store.UnreadableRecord] names it.
func Bucket(p store.Place) string {
	switch p.Kind {
	case lockcluster.RecordLock:
		return "locks"
	case lockcluster.RecordCommand:
		return "command locks"
	default:
		return "documents"
	}
}
