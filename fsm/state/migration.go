package state

import (
	"fmt"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// GetMigration returns the state of the migration between two systems. Where none
// was ever set, the enhanced system decides everything. The epoch is always
// that of the fencing tokens.
func GetMigration(r Reader) lockcluster.Migration {
	var meta statepb.MetaRecord
	epoch := uint64(1)
	if get(r, keyMeta, &meta) {
		epoch = meta.GetTokenEpoch()
	}
	return atEpoch(migrationFrom(r), epoch)
}

// DecidesAlone reports whether the cluster decides about all locks, because no migration
// is under way.
func DecidesAlone(r Reader) bool {
	m := migrationFrom(r)
	return m == nil || m.Mode == lockcluster.ModeEnhanced
}

func atEpoch(stored *lockcluster.Migration, epoch uint64) lockcluster.Migration {
	if stored == nil {
		return lockcluster.Migration{Epoch: epoch, Mode: lockcluster.ModeEnhanced, Active: lockcluster.SystemEnhanced}
	}
	m := *stored
	m.Epoch = epoch
	return m
}

// migrationFrom returns what was set last, without the epoch; nil if nothing was.
func migrationFrom(r Reader) *lockcluster.Migration {
	var rec statepb.MigrationRecord
	if !get(r, keyMigration, &rec) {
		return nil
	}
	m := &lockcluster.Migration{
		Mode: lockcluster.Mode(rec.GetMode()), Active: lockcluster.System(rec.GetActive()), GateClosed: rec.GetGateClosed(),
		Legacy: string(rec.GetLegacy()), LegacyHost: string(rec.GetLegacyHost()), Namespace: string(rec.GetNamespace()),
		Percentage: rec.GetPercentage(), GradualEpoch: rec.GetGradualEpoch(), ChangedAt: millis(rec.GetChangedUnixMs()),
		Reason: string(rec.GetReason()),
	}
	for _, c := range rec.GetCanary() {
		m.Canary = append(m.Canary, lockcluster.CanaryRule{
			ProjectName: string(c.GetProjectName()), Workspace: string(c.GetWorkspace()), UserGroup: string(c.GetUserGroup()),
		})
	}
	return m
}

func migrationRecord(m *lockcluster.Migration) *statepb.MigrationRecord {
	rec := &statepb.MigrationRecord{
		Mode: uint32(m.Mode), Active: uint32(m.Active), GateClosed: m.GateClosed, Legacy: []byte(m.Legacy),
		LegacyHost: []byte(m.LegacyHost), Namespace: []byte(m.Namespace), Percentage: m.Percentage,
		GradualEpoch: m.GradualEpoch, ChangedUnixMs: m.ChangedAt.UnixMilli(), Reason: []byte(m.Reason),
	}
	for _, c := range m.Canary {
		rec.Canary = append(rec.Canary, &statepb.CanaryRecord{
			ProjectName: []byte(c.ProjectName), Workspace: []byte(c.Workspace), UserGroup: []byte(c.UserGroup),
		})
	}
	return rec
}

// Settings returns all settings that have a value, by name.
func Settings(r Reader) []lockcluster.Setting {
	var all []lockcluster.Setting
	r.Scan(string(rune(tableSetting)), "", func(key string, value []byte) bool {
		var rec statepb.SettingRecord
		decode(key, value, &rec)
		all = append(all, lockcluster.Setting{Name: key[1:], Value: string(rec.GetValue())})
		return true
	})
	return all
}

// GetSetting returns the value of a setting, empty if it has none.
func GetSetting(r Reader, name string) string {
	var rec statepb.SettingRecord
	get(r, settingKey(name), &rec)
	return string(rec.GetValue())
}

// MigrationChanged returns the state of the migration and whether the entry so far
// has changed it or its epoch.
func (a *Applier) MigrationChanged() (lockcluster.Migration, bool) { return a.migration(), a.moved }

func (a *Applier) migration() lockcluster.Migration { return atEpoch(a.stored, a.meta.TokenEpoch) }

func notActive(reason string) lockcluster.Result {
	return lockcluster.Result{Status: lockcluster.StatusNotActive, Text: reason}
}

// Why a request is not active.
const (
	textGate        = "the gate is closed: a switch is under way"
	textLegacy      = "the legacy system decides now"
	textGradual     = "each key has its own system now: only the leader's controller may ask"
	textEpoch       = "the state of the migration has changed since"
	textOtherSystem = "the other system decides about this key"
)

// inactive returns why req is not the enhanced system's to decide now; empty
// if it is.
func (a *Applier) inactive(req lockcluster.Request) string {
	m := a.stored
	if m != nil && m.GateClosed && a.env.Level >= command.LevelGate && a.mayCancelWaits(req, m.Namespace) {
		return textGate
	}
	if m == nil || !command.Concerns(req, m.Namespace) {
		return ""
	}
	switch {
	case m.GateClosed:
		return textGate
	case m.Decides(m.Namespace) == lockcluster.SystemLegacy:
		return textLegacy
	case m.Decides(m.Namespace) != lockcluster.SystemEnhanced:
		return textGradual
	}
	return ""
}

// mayCancelWaits reports whether req, which names no namespace, may cancel a waiting request of ns.
// The locks reserved for that request would go to the next in their queues. Behind a closed gate
// the two systems may have been compared already, and the legacy system would lack these locks.
func (a *Applier) mayCancelWaits(req lockcluster.Request, ns string) (may bool) {
	switch r := req.(type) {
	case lockcluster.PutUser, lockcluster.RemoveUser:
	case lockcluster.SetConfig:
		if !slices.ContainsFunc(r.Settings, func(s lockcluster.Setting) bool { return s.Name == lockcluster.FeatureDeadlocks.Setting() }) {
			return false
		}
	default:
		return false
	}
	Queues(a.tx, ns, "", func(string, int) bool {
		may = true
		return false
	})
	return may
}

// mayExpire reports whether the enhanced system may end a lease of ns. While
// the gate is closed it may not: the other system may have renewed the record.
func (a *Applier) mayExpire(ns string, assigned lockcluster.Assignment) bool {
	switch expires(a.stored, ns) {
	case expiresAll:
		return true
	case expiresSome:
		return a.stored.AssignedTo(assigned) == lockcluster.SystemEnhanced
	}
	return false
}

// expiry says which leases of a namespace the enhanced system ends, in rising
// order.
type expiry int

const (
	expiresNone expiry = iota
	expiresSome        // those of its own records
	expiresAll
)

func expires(m *lockcluster.Migration, ns string) expiry {
	switch {
	case m == nil:
		return expiresAll
	case m.GateClosed && ns == m.Namespace:
		return expiresNone
	case m.Decides(ns) == lockcluster.SystemEnhanced:
		return expiresAll
	case m.Decides(ns) == lockcluster.SystemLegacy:
		return expiresNone
	}
	return expiresSome
}

// errNoTTL is the legacy systems' answer to what their store has no place for.
var errNoTTL = fmt.Errorf("%w: the legacy system keeps no leases and no TTLs; switch to the enhanced system first", lockcluster.ErrInvalid)

// refusedByLegacy reports what the legacy system cannot decide.
func refusedByLegacy(s lockcluster.System, req lockcluster.Request) error {
	if s != lockcluster.SystemLegacy {
		return nil
	}
	req = command.Unrouted(req)
	if !command.TypeOf(req).Legacy {
		return fmt.Errorf("%w: %T is for the enhanced system", lockcluster.ErrInvalid, req)
	}
	if command.TTLOf(req) > 0 {
		return errNoTTL
	}
	for _, part := range command.PartsOf(req) {
		if err := refusedByLegacy(s, part); err != nil {
			return err
		}
	}
	return nil
}

// settingsMax bounds the settings that have a value.
const settingsMax = 1000

func (a rules) SetMigration(r lockcluster.SetMigration) lockcluster.Result {
	before := a.migration()
	if r.ExpectedEpoch != before.Epoch {
		return lockcluster.Result{Status: lockcluster.StatusConflict, Text: fmt.Sprintf(
			"the migration stands at epoch %d, not %d: look at it again", before.Epoch, r.ExpectedEpoch)}
	}
	next := r.Next
	next.Active = next.ActiveSystem()
	if err := follows(&before, &next, r.IfEmpty); err != nil {
		return a.invalid(err)
	}
	if r.IfEmpty && holdsRecords(a.tx, next.Namespace) {
		return lockcluster.Result{Status: lockcluster.StatusConflict, Text: fmt.Sprintf(
			"the enhanced system holds records in namespace %s", next.Namespace)}
	}
	res := a.bumpEpoch()
	next.ChangedAt, next.GradualEpoch = a.env.Now, 0
	if next.Mode == lockcluster.ModeGradual {
		next.GradualEpoch = a.meta.TokenEpoch
		if before.Mode == lockcluster.ModeGradual {
			next.GradualEpoch = before.GradualEpoch
		}
	}
	a.tx.Put(keyMigration, encode(migrationRecord(&next)))
	was := a.stored
	a.stored = migrationFrom(a.tx)
	a.rearm(was, before.Namespace) // all other namespaces were the enhanced system's
	if a.stored.Decides(next.Namespace) != lockcluster.SystemEnhanced {
		a.cancelAll(next.Namespace, fmt.Sprintf("in mode %s no request waits for a lock", next.Mode))
		a.endAllKept(next.Namespace)
		a.endMaintenances(next.Namespace, fmt.Sprintf("in mode %s there is no maintenance", next.Mode))
	}
	return res
}

// follows reports why next cannot come after before. In ModeGradual the active
// system decides about all records that were there when the mode began: it is
// who decided then, and stays while the mode does. An enhanced system that
// holds nothing may be told that the records are the legacy system's.
func follows(before, next *lockcluster.Migration, ifEmpty bool) error {
	if next.Mode != lockcluster.ModeGradual {
		return nil
	}
	decided := before.Decides(next.Namespace)
	if decided == 0 {
		decided = before.Active
	}
	free := ifEmpty && decided == lockcluster.SystemEnhanced && before.Mode != lockcluster.ModeGradual
	if next.Active != decided && !free {
		return fmt.Errorf("%w: in gradual mode the active system is the one that decided before: %s", lockcluster.ErrInvalid, decided)
	}
	return nil
}

func holdsRecords(r Reader, ns string) bool {
	found := false
	for _, table := range [...]byte{tableLock, tableCommand, tableDocument} {
		r.Scan(inNamespace(table, ns, ""), "", func(string, []byte) bool {
			found = true
			return false
		})
	}
	return found
}

// rearm has the timers count the leases of ns in full if the enhanced system
// ends more of them now than it did: nobody could renew them meanwhile.
func (a *Applier) rearm(was *lockcluster.Migration, ns string) {
	if expires(a.stored, ns) <= expires(was, ns) {
		return
	}
	for _, kind := range [...]lockcluster.RecordKind{
		lockcluster.RecordLock, lockcluster.RecordDocument, lockcluster.RecordSession, lockcluster.RecordTicket, lockcluster.RecordKept, lockcluster.RecordHeartbeat,
	} {
		eachLease(a.tx, leaseKey(kind, ns, ""), func(l Lease) bool {
			a.changes = append(a.changes, LeaseChange{Lease: l, Armed: true})
			return true
		})
	}
}

func (a rules) SetConfig(r lockcluster.SetConfig) lockcluster.Result {
	hadEvents, hadDeadlocks := a.on(lockcluster.FeatureEvents), a.on(lockcluster.FeatureDeadlocks)
	sub, overlay := a.nested()
	for _, s := range r.Settings {
		if s.Value == "" {
			sub.tx.Delete(settingKey(s.Name))
		} else {
			sub.tx.Put(settingKey(s.Name), encode(&statepb.SettingRecord{Value: []byte(s.Value)}))
		}
	}
	n := 0
	sub.tx.Scan(string(rune(tableSetting)), "", func(string, []byte) bool { n++; return true })
	if n > settingsMax {
		return a.invalid(fmt.Errorf("%w: at most %d settings are kept", lockcluster.ErrInvalid, settingsMax))
	}
	a.take(sub, overlay)
	if a.meta.Features = featuresOn(a.tx); !hadEvents && a.on(lockcluster.FeatureEvents) {
		a.waitMeta().Compacted = a.env.Index // what has happened meanwhile is not kept
	}
	if !hadDeadlocks && a.on(lockcluster.FeatureDeadlocks) {
		a.suspectAll()
	}
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// shadow has requests decided as if the enhanced system decided.
func (a rules) Shadow(r lockcluster.Shadow) lockcluster.Result {
	m := a.stored
	if m == nil || m.Mode != lockcluster.ModeShadow || m.Namespace != r.Namespace || r.Epoch != a.meta.TokenEpoch {
		return lockcluster.Result{Status: lockcluster.StatusIgnored, Text: textEpoch}
	}
	res := lockcluster.Result{Status: lockcluster.StatusApplied}
	events := len(a.events)
	for _, req := range r.Requests {
		if a.postpones(req) {
			res = notActive("they take too long for one log entry") // the controller makes this system a copy again
			break
		}
		one := breakAnswer(req, WithoutValues(a.ordinary(req)))
		one.Index = a.env.Index
		res.Results = append(res.Results, one)
	}
	a.events = a.events[:events] // nobody has got what it grants
	return res
}

// route decides a request that the leader's controller has sent here because
// the key that it names is assigned to this system.
func (a rules) Routed(r lockcluster.Routed) lockcluster.Result {
	if reason := a.misrouted(&r); reason != "" {
		return notActive(reason)
	}
	if a.env.System == lockcluster.SystemLegacy {
		a.passToken(r.Token)
	}
	a.routed = &r
	defer func() { a.routed = nil }()
	if !a.ownsAll(r.Request) {
		return notActive(textOtherSystem)
	}
	return a.ordinary(r.Request)
}

// misrouted returns why r is not this system's to decide, whatever it names.
func (a *Applier) misrouted(r *lockcluster.Routed) string {
	if a.env.System == lockcluster.SystemLegacy {
		if r.Assignment != lockcluster.SystemLegacy {
			return textOtherSystem
		}
		return "" // its epochs are fenced by the backend
	}
	m := a.stored
	switch {
	case r.Assignment != lockcluster.SystemEnhanced:
		return textOtherSystem
	case m == nil, r.Epoch != a.meta.TokenEpoch, m.Mode != lockcluster.ModeGradual, r.GradualEpoch != m.GradualEpoch, r.Base != m.Active,
		!command.Concerns(r.Request, m.Namespace):
		return textEpoch
	case m.GateClosed:
		return textGate
	}
	return ""
}

// ownsAll reports whether every record that req names is assigned to this system, or not
// there at all.
func (a *Applier) ownsAll(req lockcluster.Request) bool {
	for _, part := range command.PartsOf(req) {
		if !a.ownsAll(part) {
			return false
		}
	}
	assigned, found := a.assignmentOfNamed(command.RecordOf(req))
	return !found || a.assignedHere(assigned)
}

// assignmentOfNamed returns the assignment of a record, and whether there is such a record.
func (a *Applier) assignmentOfNamed(ref lockcluster.RecordRef) (lockcluster.Assignment, bool) {
	switch ref.Kind {
	case lockcluster.RecordLock:
		if l := GetLock(a.tx, ref.Namespace, ref.Key); l != nil {
			return l.Assignment, true
		}
	case lockcluster.RecordCommand:
		if c := GetCommandLock(a.tx, ref.Namespace, ref.Key); c != nil {
			return c.Assignment, true
		}
	case lockcluster.RecordDocument:
		if d := GetDocument(a.tx, ref.Namespace, ref.Key); d != nil {
			return d.Assignment, true
		}
	}
	return lockcluster.Assignment{}, false
}

// assignedHere reports whether a record with assignment h is this system's, as the routed
// request in hand says.
func (a *Applier) assignedHere(h lockcluster.Assignment) bool {
	m := lockcluster.Migration{GradualEpoch: a.routed.GradualEpoch, Active: a.routed.Base}
	return m.AssignedTo(h) == a.routed.Assignment
}

// newAssignment returns the assignment of a record that is made now.
func (a *Applier) newAssignment() lockcluster.Assignment {
	if a.routed == nil {
		return lockcluster.Assignment{}
	}
	return lockcluster.Assignment{System: a.routed.Assignment, Epoch: a.routed.GradualEpoch}
}
