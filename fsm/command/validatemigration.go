package command

import (
	"fmt"
	"unicode/utf8"

	"github.com/lockcluster/lockcluster"
)

// Bounds of one request of the migration between two systems.
const (
	mirrorRecordsMax  = 1000
	shadowRequestsMax = 1000
	settingsTogether  = 200
	settingNameMax    = 128
	reasonSizeMax     = lockcluster.NameSizeMax
)

// legacyNames are the legacy systems that can be attached.
var legacyNames = [...]string{"boltdb", "redis"}

func validateSetMigration(r lockcluster.SetMigration) error { return ValidateMigration(&r.Next) }

// ValidateMigration reports why m is no state of a migration.
func ValidateMigration(m *lockcluster.Migration) error {
	switch {
	case m.Mode < lockcluster.ModeEnhanced || m.Mode > lockcluster.ModeBlueGreen:
		return fmt.Errorf("%w: migration mode %d is unknown", lockcluster.ErrInvalid, m.Mode)
	case m.ActiveSystem() != lockcluster.SystemEnhanced && m.ActiveSystem() != lockcluster.SystemLegacy:
		return fmt.Errorf("%w: mode %s needs to know which system is active", lockcluster.ErrInvalid, m.Mode)
	case m.Active != 0 && m.Active != m.ActiveSystem():
		return fmt.Errorf("%w: in mode %s the active system is %s", lockcluster.ErrInvalid, m.Mode, m.ActiveSystem())
	case m.Legacy != "" && m.Legacy != legacyNames[0] && m.Legacy != legacyNames[1]:
		return fmt.Errorf("%w: legacy system %q: use boltdb or redis", lockcluster.ErrInvalid, m.Legacy)
	case m.Mode != lockcluster.ModeEnhanced && m.Legacy == "":
		return fmt.Errorf("%w: mode %s needs an attached legacy system", lockcluster.ErrInvalid, m.Mode)
	case m.Percentage > 100:
		return fmt.Errorf("%w: the percentage lies between 0 and 100", lockcluster.ErrInvalid)
	case !shortText(m.LegacyHost), !shortText(m.Reason):
		return fmt.Errorf("%w: the legacy host and the reason are UTF-8 of at most %d bytes", lockcluster.ErrInvalid, reasonSizeMax)
	case len(m.Canary) > lockcluster.CanaryRulesMax:
		return fmt.Errorf("%w: at most %d canary rules are allowed", lockcluster.ErrInvalid, lockcluster.CanaryRulesMax)
	}
	for i, c := range m.Canary {
		if c == (lockcluster.CanaryRule{}) {
			return fmt.Errorf("%w: canary rule %d names nothing and would match every lock; set the percentage to 100 for that",
				lockcluster.ErrInvalid, i+1)
		}
		if !shortText(c.ProjectName) || !shortText(c.Workspace) || !shortText(c.UserGroup) {
			return fmt.Errorf("%w: the names of canary rule %d are UTF-8 of at most %d bytes", lockcluster.ErrInvalid, i+1, reasonSizeMax)
		}
	}
	if m.Mode == lockcluster.ModeEnhanced && m.Namespace == "" {
		return nil
	}
	return validatePlainNamespace(m.Namespace)
}

func shortText(s string) bool { return len(s) <= reasonSizeMax && utf8.ValidString(s) }

func validateConfig(r lockcluster.SetConfig) error {
	if len(r.Settings) > settingsTogether {
		return fmt.Errorf("%w: at most %d settings are changed together", lockcluster.ErrInvalid, settingsTogether)
	}
	for _, s := range r.Settings {
		if s.Name == "" || len(s.Name) > settingNameMax || !utf8.ValidString(s.Name) {
			return fmt.Errorf("%w: a setting's name is UTF-8 of 1 to %d bytes", lockcluster.ErrInvalid, settingNameMax)
		}
		if len(s.Value) > lockcluster.SettingSizeMax || !utf8.ValidString(s.Value) {
			return fmt.Errorf("%w: the value of setting %s is UTF-8 of at most %d bytes", lockcluster.ErrInvalid, s.Name, lockcluster.SettingSizeMax)
		}
	}
	return nil
}

func validateMirror(r lockcluster.Mirror) error {
	if err := lockcluster.ValidateNamespace(r.Namespace); err != nil {
		return err
	}
	if len(r.Deletes)+len(r.Locks)+len(r.CommandLocks)+len(r.Documents) > mirrorRecordsMax {
		return fmt.Errorf("%w: at most %d records are mirrored together", lockcluster.ErrInvalid, mirrorRecordsMax)
	}
	for _, d := range r.Deletes {
		if !d.Kind.Valid() || d.Namespace != r.Namespace {
			return fmt.Errorf("%w: a mirror deletes from an unknown space or another namespace", lockcluster.ErrInvalid)
		}
	}
	for i := range r.Locks {
		if err := ValidateLock(r.Namespace, &r.Locks[i]); err != nil {
			return err
		}
	}
	for i := range r.CommandLocks {
		if err := ValidateCommandLock(r.Namespace, &r.CommandLocks[i]); err != nil {
			return err
		}
	}
	for i := range r.Documents {
		if err := ValidateDocument(r.Namespace, &r.Documents[i]); err != nil {
			return err
		}
	}
	return nil
}

// ValidateLock reports what is wrong with a lock as a stored record of namespace ns.
func ValidateLock(ns string, l *lockcluster.Lock) error {
	err := validateAcquire(lockcluster.Acquire{
		Key: l.Key, Owner: l.Owner, User: l.User, Priority: l.Priority, TTL: l.TTL, Value: l.Value,
	})
	if err != nil {
		return err
	}
	delayed := l.Kind == lockcluster.KindDelayed && l.Owner.ID != "" && l.TTL > 0
	if l.Priority == 0 || l.Kind != lockcluster.KindOf(l.Owner, l.TTL) && !delayed {
		return fmt.Errorf("%w: the kind or priority of lock %q does not fit", lockcluster.ErrInvalid, l.Key.Text())
	}
	return validateCopy("lock "+l.Key.Text(), ns, l.Key.Namespace, l.Token.Counter, l.Revision, l.Assignment)
}

// ValidateCommandLock is [ValidateLock] for a command lock.
func ValidateCommandLock(ns string, c *lockcluster.CommandLock) error {
	if err := validateLockCommand(lockcluster.LockCommand{Namespace: c.Namespace, Name: c.Name, Value: c.Value}); err != nil {
		return err
	}
	return validateCopy("command lock "+c.Name, ns, c.Namespace, c.Token.Counter, c.Revision, c.Assignment)
}

// ValidateDocument is [ValidateLock] for a document.
func ValidateDocument(ns string, d *lockcluster.Document) error {
	if err := validatePut(lockcluster.PutDocument{Namespace: d.Namespace, Key: d.Key, Value: d.Value, TTL: d.TTL}); err != nil {
		return err
	}
	return validateCopy("document "+d.Key, ns, d.Namespace, 1, d.Revision, d.Assignment)
}

// validateCopy checks what a client's request does not have, but a record must.
func validateCopy(what, want, ns string, tokenCounter, revision uint64, assigned lockcluster.Assignment) error {
	switch {
	case ns != want:
		return fmt.Errorf("%w: %q is of namespace %s, not %s", lockcluster.ErrInvalid, what, ns, want)
	case tokenCounter == 0, revision == 0, assigned.System > lockcluster.SystemLegacy:
		return fmt.Errorf("%w: %q has no fencing token, no revision or an unknown assignment", lockcluster.ErrInvalid, what)
	}
	return nil
}

func validateShadow(r lockcluster.Shadow) error {
	if len(r.Requests) > shadowRequestsMax {
		return fmt.Errorf("%w: at most %d requests are shadowed together", lockcluster.ErrInvalid, shadowRequestsMax)
	}
	for _, req := range r.Requests {
		if err := validateInner(r.Namespace, req); err != nil {
			return err
		}
	}
	return lockcluster.ValidateNamespace(r.Namespace)
}

// validateInner checks a request inside another: an ordinary one of that
// namespace and no other. Nothing waits where another system decides, too.
func validateInner(ns string, req lockcluster.Request) error {
	if t := TypeOf(req); !t.Legacy && t.record(req).Kind == 0 {
		return fmt.Errorf("%w: the %s of a request is not available while a legacy system decides about some locks; switch to the enhanced system first",
			lockcluster.ErrInvalid, t.Name)
	}
	if !Concerns(req, ns) {
		return fmt.Errorf("%w: %T stands inside another request and is none of namespace %q", lockcluster.ErrInvalid, req, ns)
	}
	if txn, ok := req.(lockcluster.Txn); ok {
		for _, inner := range txn.Requests {
			if !Concerns(inner, ns) || txn.Namespace != ns {
				return fmt.Errorf("%w: a transaction of two namespaces stands inside another request", lockcluster.ErrInvalid)
			}
		}
	}
	return Validate(req)
}

func validateRouted(r lockcluster.Routed) error {
	for _, s := range [...]lockcluster.System{r.Base, r.Assignment} {
		if s != lockcluster.SystemEnhanced && s != lockcluster.SystemLegacy {
			return fmt.Errorf("%w: a routed request names system %d", lockcluster.ErrInvalid, s)
		}
	}
	if r.GradualEpoch == 0 {
		return fmt.Errorf("%w: a routed request needs the epoch at which gradual mode began", lockcluster.ErrInvalid)
	}
	if _, ok := r.Request.(lockcluster.Import); ok {
		return fmt.Errorf("%w: an import cannot be routed: leave gradual mode first", lockcluster.ErrInvalid)
	}
	return validateInner(NamespaceOf(r.Request), r.Request)
}
