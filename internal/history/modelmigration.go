package history

import (
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// Migration returns the state of the migration between two systems.
func (m *Model) Migration() lockcluster.Migration {
	now := m.migration
	if now.Mode == 0 {
		now.Mode, now.Active = lockcluster.ModeEnhanced, lockcluster.SystemEnhanced
	}
	now.Epoch = m.token.Epoch
	return now
}

// Setting returns the value of a setting, "" if it has none.
func (m *Model) Setting(name string) string { return m.settings[name] }

// MayExpire reports whether the enhanced system may end a lease of namespace
// ns on a record with that assignment.
func (m *Model) MayExpire(ns string, assigned lockcluster.Assignment) bool {
	now := m.Migration()
	switch {
	case ns != now.Namespace:
		return true
	case now.GateClosed:
		return false
	case now.Mode == lockcluster.ModeGradual:
		return m.systemIn(now.GradualEpoch, now.Active, assigned) == lockcluster.SystemEnhanced
	case now.Mode == lockcluster.ModeBlueGreen:
		return now.Active == lockcluster.SystemEnhanced
	}
	return now.Mode == lockcluster.ModeEnhanced
}

func (m *Model) systemIn(epoch uint64, base lockcluster.System, assigned lockcluster.Assignment) lockcluster.System {
	if assigned.Epoch == epoch {
		return assigned.System
	}
	return base
}

// inactive reports whether a plain request is not the enhanced system's.
func (m *Model) inactive(req lockcluster.Request) bool {
	if m.migration.Mode == 0 || !slices.Contains(namespaces(req), m.migration.Namespace) {
		return false
	}
	if m.migration.GateClosed {
		return true
	}
	switch m.migration.Mode {
	case lockcluster.ModeEnhanced:
		return false
	case lockcluster.ModeBlueGreen:
		return m.migration.Active != lockcluster.SystemEnhanced
	}
	return true
}

// waitsForGate reports whether req names no namespace, but may cancel a request that waits behind the closed gate.
func (m *Model) waitsForGate(at Position, req lockcluster.Request) bool {
	if at.Level < command.LevelGate || !m.migration.GateClosed ||
		!slices.ContainsFunc(m.tickets, func(t ticket) bool { return t.at >= 0 && t.ns == m.migration.Namespace }) {
		return false
	}
	switch r := req.(type) {
	case lockcluster.PutUser, lockcluster.RemoveUser:
		return true
	case lockcluster.SetConfig:
		return slices.ContainsFunc(r.Settings, func(s lockcluster.Setting) bool { return s.Name == lockcluster.FeatureDeadlocks.Setting() })
	}
	return false
}

// namespaces returns those that a plain request names.
func namespaces(req lockcluster.Request) []string {
	switch r := req.(type) {
	case lockcluster.ReleaseByPull:
		return []string{r.Namespace}
	case lockcluster.Import:
		return []string{r.Namespace}
	case lockcluster.AcquireBatch:
		return []string{r.Locks[0].Key.Namespace}
	case lockcluster.CancelWait:
		return []string{r.Namespace}
	case lockcluster.Extend:
		return []string{r.Namespace}
	case lockcluster.OpenSession:
		return []string{r.Namespace}
	case lockcluster.KeepAlive:
		return []string{r.Namespace}
	case lockcluster.CloseSession:
		return []string{r.Namespace}
	case lockcluster.ForceRelease:
		return []string{r.Namespace}
	case lockcluster.SetMaintenance:
		return []string{r.Namespace}
	case lockcluster.Txn:
		all := []string{r.Namespace}
		for _, inner := range r.Requests {
			all = append(all, namespaces(inner)...)
		}
		return all
	}
	if r, ok := recordOf(req); ok {
		return []string{r.name.ns}
	}
	return nil
}

func (m *Model) setMigration(at Position, r lockcluster.SetMigration) lockcluster.Result {
	before, next := m.Migration(), r.Next
	ns := next.Namespace
	records := len(keysOf(m.locks, ns, "")) + len(keysOf(m.commands, ns, "")) + len(keysOf(m.documents, ns, ""))
	if r.ExpectedEpoch != before.Epoch {
		return lockcluster.Result{Status: lockcluster.StatusConflict}
	}
	gradual := next.Mode == lockcluster.ModeGradual
	if gradual && before.Mode == lockcluster.ModeGradual && ns == before.Namespace {
		if next.Active != before.Active {
			return lockcluster.Result{Status: lockcluster.StatusInvalid}
		}
	} else if gradual {
		decided := before.Active // legacy and shadow: legacy
		if ns != before.Namespace {
			decided = lockcluster.SystemEnhanced
		}
		attach := r.IfEmpty && decided == lockcluster.SystemEnhanced && before.Mode != lockcluster.ModeGradual
		if next.Active != decided && !attach {
			return lockcluster.Result{Status: lockcluster.StatusInvalid}
		}
	}
	if r.IfEmpty && records > 0 {
		return lockcluster.Result{Status: lockcluster.StatusConflict}
	}
	m.token.Epoch++
	m.version++
	next.Epoch, next.GradualEpoch, next.ChangedAt = 0, 0, at.Time
	switch {
	case gradual && before.Mode == lockcluster.ModeGradual:
		next.GradualEpoch = before.GradualEpoch
	case gradual:
		next.GradualEpoch = m.token.Epoch
	case next.Mode == lockcluster.ModeEnhanced:
		next.Active = lockcluster.SystemEnhanced
	case next.Mode != lockcluster.ModeBlueGreen:
		next.Active = lockcluster.SystemLegacy
	}
	m.migration = next
	if next.Active != lockcluster.SystemEnhanced || gradual {
		m.legacyDecides(at, ns)
	}
	return lockcluster.Result{Status: lockcluster.StatusApplied, Token: m.token}
}

func (m *Model) setConfig(r lockcluster.SetConfig) lockcluster.Result {
	m.version++
	detected := m.on(lockcluster.FeatureDeadlocks)
	for _, s := range r.Settings {
		if s.Value == "" {
			delete(m.settings, s.Name)
		} else {
			m.settings[s.Name] = s.Value
		}
	}
	for _, t := range m.tickets {
		if t.at >= 0 && !detected {
			m.suspects = append(m.suspects, suspect{number: t.number, ns: t.ns})
		}
	}
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

func (m *Model) shadow(at Position, r lockcluster.Shadow) lockcluster.Result {
	if m.migration.Mode != lockcluster.ModeShadow || r.Epoch != m.token.Epoch || r.Namespace != m.migration.Namespace {
		return lockcluster.Result{Status: lockcluster.StatusIgnored}
	}
	res := lockcluster.Result{Status: lockcluster.StatusApplied}
	events := m.events
	defer func() { m.events = events }()
	for _, req := range r.Requests {
		one := bare(m.plain(at, req))
		one.Index = at.Index
		res.Results = append(res.Results, one)
	}
	return res
}

// route decides r if it is meant for this system and names nothing of the
// other one.
func (m *Model) route(at Position, r lockcluster.Routed) lockcluster.Result {
	no := lockcluster.Result{Status: lockcluster.StatusNotActive}
	now := m.migration
	if r.Assignment != lockcluster.SystemEnhanced || r.Epoch != m.token.Epoch || now.Mode != lockcluster.ModeGradual || now.GateClosed ||
		r.GradualEpoch != now.GradualEpoch || r.Base != now.Active || !slices.Contains(namespaces(r.Request), now.Namespace) {
		return no
	}
	inner := []lockcluster.Request{r.Request}
	if txn, ok := r.Request.(lockcluster.Txn); ok {
		inner = txn.Requests
	}
	for _, req := range inner {
		if assigned, ok := m.assignedTo(req); ok && m.systemIn(r.GradualEpoch, r.Base, assigned) != r.Assignment {
			return no
		}
	}
	m.routed = &r
	defer func() { m.routed = nil }()
	return m.plain(at, r.Request)
}

// assignedTo returns the assignment of the record that req names, false if there is no such record.
func (m *Model) assignedTo(req lockcluster.Request) (lockcluster.Assignment, bool) {
	r, ok := recordOf(req)
	switch {
	case !ok:
		return lockcluster.Assignment{}, false
	case r.kind == lockcluster.RecordLock:
		l, ok := m.locks[r.name]
		return l.Assignment, ok
	case r.kind == lockcluster.RecordCommand:
		c, ok := m.commands[r.name]
		return c.Assignment, ok
	}
	d, ok := m.documents[r.name]
	return d.Assignment, ok
}

// newAssignment returns the assignment of a record that is made now.
func (m *Model) newAssignment() lockcluster.Assignment {
	if m.routed == nil {
		return lockcluster.Assignment{}
	}
	return lockcluster.Assignment{System: m.routed.Assignment, Epoch: m.routed.GradualEpoch}
}

// elsewhere reports whether the routed request in hand must leave out a lock.
func (m *Model) elsewhere(l *lockcluster.Lock) bool {
	return m.routed != nil && m.systemIn(m.routed.GradualEpoch, m.routed.Base, l.Assignment) != m.routed.Assignment
}

// mirror stores records as they are, all or none.
func (m *Model) mirror(r lockcluster.Mirror) lockcluster.Result {
	switch {
	case r.Epoch != m.token.Epoch:
		return lockcluster.Result{Status: lockcluster.StatusIgnored}
	case !m.atomically(func() bool { return m.replace(r) }):
		return lockcluster.Result{Status: lockcluster.StatusInvalid}
	}
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

func (m *Model) replace(r lockcluster.Mirror) bool {
	ns := r.Namespace
	if m.token.Less(r.Token) {
		m.raise(r.Token)
		m.version++
	}
	drop := slices.Clone(r.Deletes)
	for _, l := range r.Locks {
		drop = append(drop, lockcluster.RecordRef{Namespace: ns, Kind: lockcluster.RecordLock, Key: l.Key.Text()})
	}
	for _, c := range r.CommandLocks {
		drop = append(drop, lockcluster.RecordRef{Namespace: ns, Kind: lockcluster.RecordCommand, Key: c.Name})
	}
	for _, d := range r.Documents {
		drop = append(drop, lockcluster.RecordRef{Namespace: ns, Kind: lockcluster.RecordDocument, Key: d.Key})
	}
	for _, ref := range drop {
		if n := (name{ns, ref.Key}); m.Revision(ns, ref.Kind, ref.Key) != 0 {
			switch ref.Kind {
			case lockcluster.RecordLock:
				m.setLock(n, nil)
			case lockcluster.RecordCommand:
				m.setCommand(n, nil)
			default:
				m.setDocument(n, nil)
			}
		}
	}
	for _, l := range r.Locks {
		n := name{ns, l.Key.Text()}
		if m.Lock(ns, n.key) != nil || m.boundElsewhere(lockcluster.Acquire{Key: l.Key, Owner: l.Owner}) {
			return false
		}
		l.LeaseEpoch = m.leaseOf(l.TTL > 0)
		m.raise(l.Token)
		if _, ok := m.sessions[name{ns, l.Session}]; !ok {
			l.Session = ""
		}
		m.setLock(n, &l)
	}
	for _, c := range r.CommandLocks {
		if m.CommandLock(ns, c.Name) != nil {
			return false
		}
		m.raise(c.Token)
		m.setCommand(name{ns, c.Name}, &c)
	}
	for _, d := range r.Documents {
		if m.Document(ns, d.Key) != nil {
			return false
		}
		d.LeaseEpoch = m.leaseOf(d.TTL > 0)
		m.setDocument(name{ns, d.Key}, &d)
	}
	return true
}

func (m *Model) leaseOf(leased bool) uint64 {
	if !leased {
		return 0
	}
	return m.nextLease()
}

// raise makes every later token greater than t.
func (m *Model) raise(t lockcluster.Token) {
	if t.Epoch >= m.token.Epoch {
		m.token = lockcluster.Token{Epoch: t.Epoch, Counter: max(m.token.Counter, t.Counter)}
	}
}

// bare returns an answer without the stored values.
func bare(res lockcluster.Result) lockcluster.Result {
	if res.Lock != nil {
		l := *res.Lock
		l.Value, res.Lock = nil, &l
	}
	if res.CommandLock != nil {
		l := *res.CommandLock
		l.Value, res.CommandLock = nil, &l
	}
	if res.Document != nil {
		d := *res.Document
		d.Value, res.Document = nil, &d
	}
	res.Locks, res.Results = slices.Clone(res.Locks), slices.Clone(res.Results)
	for i := range res.Locks {
		res.Locks[i].Value = nil
	}
	for i := range res.Results {
		res.Results[i] = bare(res.Results[i])
	}
	return res
}
