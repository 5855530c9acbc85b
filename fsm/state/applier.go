package state

import (
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// Env is what the rules may know about the log entry they decide.
type Env struct {
	Index uint64    // log index of the entry
	Term  uint64    // term of the entry
	Level int       // of the rules, see [command.LevelMax]; the legacy system has none
	Now   time.Time // the leader's wall time, for display and for the age of remembered answers
	// System is the one that decides; zero means the enhanced system. The legacy
	// system has no state of the migration and keeps neither leases nor TTLs.
	System lockcluster.System
	Track  bool // collect what [Applier.Touched] returns
}

// LeaseChange tells the leader's timers that a lease was set or is gone.
type LeaseChange struct {
	Lease
	Armed bool // false: the record no longer expires
}

// Lease is a record that expires.
type Lease struct {
	Namespace string
	Kind      lockcluster.RecordKind
	Key       string
	TTL       time.Duration
	Epoch     uint64
}

// Applier decides the commands of one log entry, in order, in one store
// transaction. It is for one goroutine and one entry: [Begin], any number of
// [Applier.Do], [Applier.End].
type Applier struct {
	tx          Tx
	env         Env
	meta        *statepb.MetaRecord
	requestMeta *statepb.RequestMetaRecord
	limits      limits
	changes     []LeaseChange
	dry         bool // see [DryRun]: where two systems decide there is one view of both, with the counters of one and no sessions
	listed      int  // records that the conditions of transactions have looked at
	work        *int // what the entry has cost so far, see [Applier.charge]; shared with nested appliers
	// clientsAreNew: the oldest client is not old enough to be dropped. It stays
	// so within an entry, where the clock stands still and clients only get newer.
	clientsAreNew bool

	stored  *lockcluster.Migration // nil: the enhanced system decides everything
	moved   bool                   // the entry changed the migration or its epoch
	routed  *lockcluster.Routed    // what is decided now stands in it
	touched *tracker               // nil: not asked for
	users   bool                   // the entry changed a user

	waits  *statepb.WaitMetaRecord // nil: not read yet
	ended  []EndedTicket
	events []*statepb.EventRecord

	*followUps // nil: there are none

	origin *lockcluster.Origin // of the command that is decided now
	sender *sender             // of the one before it, nil for none
}

// Begin opens an entry. The first epoch of fencing tokens is 1.
func Begin(tx Tx, env Env) *Applier {
	a := &Applier{tx: tx, env: env, limits: standardLimits(), work: new(int), meta: &statepb.MetaRecord{}, requestMeta: &statepb.RequestMetaRecord{}}
	b, ok := tx.Get(keyMeta)
	switch {
	case !ok:
		a.meta.TokenEpoch = 1
	case !scanMeta(b, a.meta):
		a.meta.Reset()
		decode(keyMeta, b, a.meta)
	}
	if b, ok := tx.Get(keyRequestMeta); ok && !scanRequestMeta(b, a.requestMeta) {
		a.requestMeta.Reset()
		decode(keyRequestMeta, b, a.requestMeta)
	}
	if env.System != lockcluster.SystemLegacy {
		a.stored = migrationFrom(tx)
	}
	if env.Track {
		a.touched = &tracker{Tx: tx}
		a.tx = a.touched
	}
	return a
}

// End writes the counters and returns the leases that the entry changed.
func (a *Applier) End() []LeaseChange {
	a.storeEvents()
	if a.waits != nil {
		putIfChanged(a.tx, keyWaitMeta, encode(a.waits))
	}
	var scratch [128]byte
	putIfChanged(a.tx, keyMeta, appendMeta(scratch[:0], a.meta))
	putIfChanged(a.tx, keyRequestMeta, appendRequestMeta(scratch[:0], a.requestMeta))
	return a.changes
}

// putIfChanged stores a copy of b.
func putIfChanged(tx Tx, key string, b []byte) {
	if old, ok := tx.Get(key); !ok && len(b) == 0 || ok && string(old) == string(b) {
		return
	}
	tx.Put(key, cloneExact(b))
}

// Do decides one command. The answer carries the entry's log index.
func (a *Applier) Do(c command.Command) lockcluster.Result {
	if a.postpones(c.Request) {
		return lockcluster.Result{Status: lockcluster.StatusNotActive, Index: a.env.Index, Text: textWork}
	}
	a.origin = c.Origin
	if c.ID.IsZero() {
		return a.decide(c.Request)
	}
	if err := command.ValidateID(c.ID); err != nil {
		return a.invalid(err)
	}
	return a.once(c)
}

// Apply decides one request without a request id; it is what the legacy
// systems call.
func (a *Applier) Apply(req lockcluster.Request) lockcluster.Result { return a.decide(req) }

func (a *Applier) decide(req lockcluster.Request) lockcluster.Result {
	if err := command.Validate(req); err != nil {
		return a.invalid(err)
	}
	if err := refusedByLegacy(a.env.System, req); err != nil {
		return a.invalid(err)
	}
	if text := a.denied(req); text != "" {
		return lockcluster.Result{Status: lockcluster.StatusDenied, Index: a.env.Index, Text: text}
	}
	res := lockcluster.Result{Status: lockcluster.StatusNotActive, Text: a.inactive(req)}
	if res.Text == "" {
		var off bool
		if res, off = a.disabled(a.featuresOf(req)); !off {
			res = rules{a}.ordinary(req)
			a.handOff()
		}
	}
	res.Index = a.env.Index
	if ValuesSize(&res) > answerSizeMax {
		res = WithoutValues(res) // as it is remembered
	}
	return res
}

// rules has the rule of each request type: it is the [command.Rules] of an [Applier].
// The requests are valid.
type rules struct{ *Applier }

// ordinary decides req, whichever system decides now.
func (a rules) ordinary(req lockcluster.Request) lockcluster.Result {
	return command.TypeOf(req).Decide(a, req)
}

// Acquire implements [command.Rules].
func (a rules) Acquire(r lockcluster.Acquire) lockcluster.Result {
	// What the legacy system decides, no node decides again: it needs no level.
	lasts := a.env.Level >= command.LevelReacquire || a.env.System == lockcluster.SystemLegacy
	return a.acquire(r, terms{renews: true, lasts: lasts})
}

// Resolve implements [command.Rules].
func (a rules) Resolve(r lockcluster.Resolve) lockcluster.Result {
	res := r.Found
	res.Status = lockcluster.StatusResolved
	return res
}

// Checkpoint implements [command.Rules].
func (a rules) Checkpoint(lockcluster.Checkpoint) lockcluster.Result {
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// AdminAction implements [command.Rules].
func (a rules) AdminAction(lockcluster.AdminAction) lockcluster.Result {
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// BumpEpoch implements [command.Rules].
func (a rules) BumpEpoch(lockcluster.BumpEpoch) lockcluster.Result { return a.bumpEpoch() }

func (a *Applier) bumpEpoch() lockcluster.Result {
	a.meta.TokenEpoch++
	a.moved = true
	return lockcluster.Result{Status: lockcluster.StatusApplied, Token: lockcluster.Token{Epoch: a.meta.TokenEpoch, Counter: a.meta.TokenCounter}}
}

func (a *Applier) invalid(err error) lockcluster.Result {
	return lockcluster.Result{Status: lockcluster.StatusInvalid, Index: a.env.Index, Text: err.Error()}
}

// skippedEpochs is how many epochs a restored state skips. Nodes that are gone may have granted
// tokens of epochs that neither state knows: each change of the migration begins one, and with a
// legacy system each new leader does.
const skippedEpochs = 1_000_000

// RaiseEpoch makes a restored state follow the one that it replaces: every
// token that it grants is newer than all that were granted before, and it gives
// out no lease epoch and no ticket again. It returns the greatest token so far.
func RaiseEpoch(tx Tx, before *View) lockcluster.Token { return Rewind{}.RaiseEpoch(tx, before) }

// RaiseEpochOnly is [RaiseEpoch] for a state whose users and settings are newer than those before.
func RaiseEpochOnly(tx Tx, before *View) lockcluster.Token {
	return Rewind{}.RaiseEpochOnly(tx, before)
}

func raiseEpoch(tx Tx, before *View, configured bool, r Rewind) lockcluster.Token {
	var old statepb.MetaRecord
	get(before, keyMeta, &old)
	a := Begin(tx, Env{})
	a.meta.TokenEpoch = max(a.meta.TokenEpoch, old.GetTokenEpoch()) + skippedEpochs
	a.meta.LeaseCounter = max(a.meta.LeaseCounter, old.GetLeaseCounter())
	var waits statepb.WaitMetaRecord
	if get(before, keyWaitMeta, &waits) || a.waitMeta().LastTicket > 0 {
		now := a.waitMeta()
		now.LastTicket = max(now.LastTicket, waits.GetLastTicket()) // nobody's ticket becomes another's
	}
	a.dropEvents(before.Index() + 1)
	a.rewindBookkeeping(r, before)
	if configured {
		keepCluster(tx, before)
	}
	a.meta.Features = featuresOn(tx)
	a.End()
	return lockcluster.Token{Epoch: a.meta.TokenEpoch, Counter: a.meta.TokenCounter}
}

// keepCluster leaves in a restored state what the one before said about the cluster: where
// the migration between two lock systems stands, the settings, the nodes, and the users, whose tokens
// may have been revoked since the backup. A backup is of the enhanced system's records. What it
// says about who decides is old, and the legacy system was not restored with it. Its nodes may be
// another cluster's, or know other levels.
//
// A new cluster gets from the backup what it has not been told itself: the users, and the settings of
// the lock rules. The other settings are about the migration and the cluster that the backup is of.
//
// What was imported is about the records, and comes from the backup with them. Where a legacy system may
// decide, it says what the records are, and the state before says what was imported.
func keepCluster(tx Tx, before Reader) {
	tables := []string{keyMigration, string(rune(tableSetting)), string(rune(tableNode))}
	if countUsers(before) > 0 {
		tables = append(tables, string(rune(tableUser)))
	}
	var rules []string // that come from the backup
	if !slices.ContainsFunc(ruleSettings(), func(key string) bool { _, ok := before.Get(key); return ok }) {
		rules = ruleSettings()
	}
	m := GetMigration(before)
	fromBackup := func(key string) bool {
		if rest, ok := strings.CutPrefix(key, settingKey(lockcluster.ImportsSettingPrefix)); ok {
			ns, _, _ := strings.Cut(rest, "/")
			return m.Decides(ns) == lockcluster.SystemEnhanced
		}
		return slices.Contains(rules, key)
	}
	var gone []string
	for _, table := range tables {
		tx.Scan(table, "", func(key string, _ []byte) bool {
			if !fromBackup(key) {
				gone = append(gone, key)
			}
			return true
		})
	}
	for _, key := range gone {
		tx.Delete(key)
	}
	for _, table := range tables {
		before.Scan(table, "", func(key string, value []byte) bool {
			if !fromBackup(key) {
				tx.Put(key, value)
			}
			return true
		})
	}
}

func (a *Applier) nextToken() lockcluster.Token {
	a.meta.TokenCounter++
	return lockcluster.Token{Epoch: a.meta.TokenEpoch, Counter: a.meta.TokenCounter}
}

// arm notes that a record expires ttl after now, and returns its lease epoch.
// Lease epochs are never used twice, so that a late Expire cannot hit a
// successor.
func (a *Applier) arm(kind lockcluster.RecordKind, ns, key string, ttl time.Duration) uint64 {
	a.meta.LeaseCounter++
	epoch := a.meta.LeaseCounter
	a.tx.Put(leaseKey(kind, ns, key), encode(&statepb.LeaseRecord{TtlNs: int64(ttl), LeaseEpoch: epoch}))
	a.changes = append(a.changes, LeaseChange{Lease: Lease{ns, kind, key, ttl, epoch}, Armed: true})
	return epoch
}

func (a *Applier) disarm(kind lockcluster.RecordKind, ns, key string) {
	if a.env.System == lockcluster.SystemLegacy {
		return // it arms nothing
	}
	a.tx.Delete(leaseKey(kind, ns, key))
	a.changes = append(a.changes, LeaseChange{Lease: Lease{Namespace: ns, Kind: kind, Key: key}})
}
