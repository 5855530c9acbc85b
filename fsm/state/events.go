package state

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// eventBytesMax bounds the events that are kept, beside [lockcluster.EventsMax].
const eventBytesMax = 64 << 20

// note keeps an event, if events are on.
func (a *Applier) note(e *lockcluster.Event) {
	if !a.on(lockcluster.FeatureEvents) {
		return
	}
	a.events = append(a.events, &statepb.EventRecord{
		Type: uint32(e.Type), Namespace: []byte(e.Namespace), Text: []byte(e.Text),
		Host: []byte(e.Owner.Host), OwnerRepo: []byte(e.Owner.Repo), Pull: int64(e.Owner.Pull), OwnerId: []byte(e.Owner.ID), User: []byte(e.User),
		TokenEpoch: e.Token.Epoch, TokenCounter: e.Token.Counter, Ticket: e.Ticket, Session: []byte(e.Session), Reason: []byte(e.Reason),
	})
}

// noteLock keeps an event about a lock.
func (a *Applier) noteLock(what lockcluster.EventType, l *lockcluster.Lock, ticket uint64, reason string) {
	if a.on(lockcluster.FeatureEvents) {
		a.note(&lockcluster.Event{
			Type: what, Namespace: l.Key.Namespace, Text: l.Key.Text(), Owner: l.Owner, User: l.User, Token: l.Token, Ticket: ticket, Session: l.Session, Reason: reason,
		})
	}
}

// noteTicket keeps an event about a waiting request, for each of its locks.
func (a *Applier) noteTicket(what lockcluster.EventType, t *ticket, reason string) {
	for i := range t.locks {
		a.note(&lockcluster.Event{
			Type: what, Namespace: t.ns, Text: t.name(i).text, Owner: t.locks[i].Owner, User: t.locks[i].User, Ticket: t.number,
			Session: string(t.rec.GetSession()), Reason: reason,
		})
	}
}

// storeEvents stores what the entry has noted, and drops the oldest events that are too many;
// of an entry with more than may be kept there are none.
func (a *Applier) storeEvents() {
	if len(a.events) == 0 {
		return
	}
	meta := a.waitMeta()
	b := encode(&statepb.EventsRecord{TimeUnixMs: a.env.Now.UnixMilli(), Events: a.events})
	a.tx.Put(eventsKey(a.env.Index), b)
	meta.Events += uint64(len(a.events))
	meta.EventBytes += uint64(len(b))
	for meta.Events > lockcluster.EventsMax || meta.EventBytes > eventBytesMax {
		key, value := a.oldest(tableEvents)
		var rec statepb.EventsRecord
		decode(key, value, &rec)
		a.tx.Delete(key)
		meta.Events -= uint64(len(rec.GetEvents()))
		meta.EventBytes -= uint64(len(value))
		meta.Compacted = max(meta.Compacted, binary.BigEndian.Uint64([]byte(key[1:])))
	}
}

// dropEvents removes all events. Whoever follows them and has come to an index before that one
// learns that there is a gap.
func (a *Applier) dropEvents(before uint64) {
	var keys []string
	a.tx.Scan(string(rune(tableEvents)), "", func(key string, _ []byte) bool {
		keys = append(keys, key)
		return true
	})
	for _, key := range keys {
		a.tx.Delete(key)
	}
	meta := a.waitMeta()
	meta.Events, meta.EventBytes, meta.Compacted = 0, 0, before
}

// Events calls yield for each event of the entries after that index, in order, until it returns
// false. The error is a [lockcluster.CompactedError] if some of them are not kept any more.
func Events(r Reader, after uint64, yield func(lockcluster.Event) bool) error {
	var meta statepb.WaitMetaRecord
	get(r, keyWaitMeta, &meta)
	if after < meta.GetCompacted() {
		return &lockcluster.CompactedError{Index: meta.GetCompacted()}
	}
	r.Scan(string(rune(tableEvents)), eventsKey(after+1), func(key string, value []byte) bool {
		var rec statepb.EventsRecord
		decode(key, value, &rec)
		index := binary.BigEndian.Uint64([]byte(key[1:]))
		for _, e := range rec.GetEvents() {
			if !yield(eventFrom(index, rec.GetTimeUnixMs(), e)) {
				return false
			}
		}
		return true
	})
	return nil
}

func eventFrom(index uint64, unixMs int64, e *statepb.EventRecord) lockcluster.Event {
	return lockcluster.Event{
		Index: index, Type: lockcluster.EventType(e.GetType()), Time: millis(unixMs), Namespace: string(e.GetNamespace()), Text: string(e.GetText()),
		Owner: lockcluster.Owner{Host: string(e.GetHost()), Repo: string(e.GetOwnerRepo()), Pull: int(e.GetPull()), ID: string(e.GetOwnerId())},
		User:  string(e.GetUser()), Token: lockcluster.Token{Epoch: e.GetTokenEpoch(), Counter: e.GetTokenCounter()},
		Ticket: e.GetTicket(), Session: string(e.GetSession()), Reason: string(e.GetReason()),
	}
}

// CompactedIndex returns the index up to which there are no events.
func CompactedIndex(r Reader) uint64 {
	var meta statepb.WaitMetaRecord
	get(r, keyWaitMeta, &meta)
	return meta.GetCompacted()
}

// waitMeta returns the counters of sessions, queues and events; [Applier.End] stores them.
func (a *Applier) waitMeta() *statepb.WaitMetaRecord {
	if a.waits == nil {
		a.waits = &statepb.WaitMetaRecord{}
		get(a.tx, keyWaitMeta, a.waits)
	}
	return a.waits
}

// featuresOn returns the bits of the features that the settings turn on.
func featuresOn(r Reader) (bits uint64) {
	for i, f := range command.Features {
		if FeatureOn(r, f) {
			bits |= 1 << i
		}
	}
	return bits
}

// ruleSettings returns the keys of the settings that the rules go by.
func ruleSettings() []string {
	keys := []string{settingKey(lockcluster.DeadlockPolicySetting)}
	for _, f := range command.Features {
		keys = append(keys, settingKey(f.Setting()))
	}
	return keys
}

// FeatureOn reports whether a feature is on.
func FeatureOn(r Reader, f lockcluster.Feature) bool { return GetSetting(r, f.Setting()) == "true" }

// on reports whether a feature is on. The legacy system has none.
func (a *Applier) on(f lockcluster.Feature) bool {
	return a.meta.Features != 0 && a.meta.Features&(1<<slices.Index(command.Features[:], f)) != 0
}

// featuresOf returns the features that a request needs. From [command.LevelReplicas] on, the queue alone lets a pull
// request wait for several of Atlantis's locks together.
func (a *Applier) featuresOf(req lockcluster.Request) []lockcluster.Feature {
	needed := command.FeaturesOf(req)
	if r, ok := req.(lockcluster.AcquireBatch); ok && a.env.Level >= command.LevelReplicas && r.Wait && r.Locks[0].Owner.ID == "" && len(r.Locks[0].Value) > 0 {
		return slices.DeleteFunc(needed, func(f lockcluster.Feature) bool { return f == lockcluster.FeatureBatches })
	}
	return needed
}

// disabled returns the refusal of a request that needs a feature that is off.
func (a *Applier) disabled(needed []lockcluster.Feature) (lockcluster.Result, bool) {
	for _, f := range needed {
		if !a.on(f) {
			return refuse("feature disabled: %s: turn it on with \"lockcluster cluster feature enable %s\"", f, f), true
		}
	}
	return lockcluster.Result{}, false
}

// cloneWaits copies the counters for a nested applier.
func cloneWaits(m *statepb.WaitMetaRecord) *statepb.WaitMetaRecord {
	if m == nil {
		return nil
	}
	return proto.CloneOf(m)
}
