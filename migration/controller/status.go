package controller

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
)

// Status is the migration as the leader sees it.
type Status struct {
	Mode         string                   `json:"mode"`
	ActiveSystem string                   `json:"active_system"` // empty in mode gradual: it differs from key to key
	Epoch        uint64                   `json:"epoch"`
	GateClosed   bool                     `json:"gate_closed"`
	Percentage   uint32                   `json:"percentage"`
	Canary       []lockcluster.CanaryRule `json:"canary,omitempty"`
	Namespace    string                   `json:"namespace,omitempty"`
	Since        time.Time                `json:"since"`
	Reason       string                   `json:"reason,omitempty"`
	Leader       string                   `json:"leader"`
	Ready        bool                     `json:"ready"` // the leader has fenced and compared both systems
	Legacy       LegacyStatus             `json:"legacy"`
	Enhanced     SystemStatus             `json:"enhanced"`
	MirrorBehind int                      `json:"mirror_behind"` // records that the mirror has yet to take over
	// MirrorUnknown: it may be any number more, because the leader has yet to compare both systems.
	MirrorUnknown bool                 `json:"mirror_unknown,omitempty"`
	ShadowQueue   int                  `json:"shadow_queue"`
	Shadow        ShadowCounts         `json:"shadow"`
	Mismatches    []migration.Mismatch `json:"mismatches"` // the latest first
	Switches      []Change             `json:"switches"`   // by this leader, the latest last
	Criteria      []string             `json:"criteria"`
	SwitchTo      string               `json:"switch_to,omitempty"`      // the system that a switch would have decide; the next two are about that switch
	SwitchReady   bool                 `json:"switch_ready"`             // it would be let through now
	SwitchWhyNot  string               `json:"switch_why_not,omitempty"` // else why not, and what to do
	Available     string               `json:"available,omitempty"`      // a legacy system that a node has and that is not attached
	Health        *Health              `json:"health,omitempty"`         // the figures of both systems
}

// SystemStatus is what a system holds.
type SystemStatus struct {
	Locks        int `json:"locks"`
	CommandLocks int `json:"command_locks"`
	Documents    int `json:"documents"`
	// Digest is equal in two systems that hold the same. Empty: there is only one.
	Digest string `json:"digest,omitempty"`
}

// LegacyStatus is how the legacy system is.
type LegacyStatus struct {
	Kind      string `json:"kind"` // empty: none is attached
	Host      string `json:"host,omitempty"`
	Reachable bool   `json:"reachable"`
	Problem   string `json:"problem,omitempty"`
	ID        string `json:"id,omitempty"`       // of the store that was attached
	Refused   bool   `json:"refused,omitempty"`  // what is there is another one, see Problem
	Followed  bool   `json:"followed,omitempty"` // it is its Atlantis's until a switch takes it
	SystemStatus
}

// Change is one change of the migration state that this leader has made, or
// tried to make. The same attempt with the same error, time after time, is one, with the last time.
type Change struct {
	Time         time.Time `json:"time"`
	From         string    `json:"from"`
	To           string    `json:"to"`
	Epoch        uint64    `json:"epoch"`
	GateClosedMS float64   `json:"gate_closed_ms"`
	Carried      int       `json:"carried"`
	Reason       string    `json:"reason,omitempty"`
	Error        string    `json:"error,omitempty"`
}

// changesMax bounds the changes that a leader remembers.
const changesMax = 200

// changeHistory remembers the latest changes.
type changeHistory struct {
	mu   sync.Mutex // guards list
	list []Change
	told func(d time.Duration) // of each closed gate
}

func (h *changeHistory) note(c *change, err error) {
	one := Change{
		Time: time.Now().UTC().Round(0), From: describe(&c.before), To: describe(&c.next), Epoch: c.after.Epoch,
		GateClosedMS: float64(c.gateTime.Microseconds()) / 1000, Carried: c.carried, Reason: c.next.Reason,
	}
	if err != nil {
		one.Error, one.Epoch = inALine(err), c.before.Epoch
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if last := len(h.list) - 1; last >= 0 && err != nil {
		again := h.list[last]
		again.Time, again.GateClosedMS = one.Time, one.GateClosedMS
		if again == one {
			h.list = h.list[:last]
		}
	}
	if len(h.list) == changesMax {
		h.list = append(h.list[:0], h.list[1:]...)
	}
	h.list = append(h.list, one)
	if c.gateTime > 0 {
		h.told(c.gateTime)
	}
}

func (h *changeHistory) all() []Change {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]Change{}, h.list...)
}

// describe names a migration state in a word or two.
func describe(m *lockcluster.Migration) string {
	if m.Mode == lockcluster.ModeBlueGreen {
		return m.Mode.String() + " " + m.Active.String()
	}
	return m.Mode.String()
}

// Status asks the leader how the migration stands.
func (c *Controller) Status(ctx context.Context) (Status, error) {
	out, err := c.control(ctx, controlRequest{Status: true})
	if err != nil || out.Status == nil {
		return Status{}, err
	}
	return *out.Status, nil
}

// Health asks the leader for the figures of both systems, those of all nodes together.
func (c *Controller) Health(ctx context.Context) (Health, error) {
	out, err := c.control(ctx, controlRequest{Health: true})
	if err != nil || out.Health == nil {
		return Health{}, err
	}
	return *out.Health, nil
}

// health returns the figures that this node has collected, nil if it collects none.
func (c *Controller) health() *Health {
	if c.cfg.Health == nil {
		return nil
	}
	return c.cfg.Health()
}

// ClearMismatches forgets the divergences found so far, after a person has
// looked at them.
func (c *Controller) ClearMismatches(ctx context.Context) error {
	_, err := c.control(ctx, controlRequest{Clear: true})
	return err
}

// mismatchesShown bounds the divergences in a status.
const mismatchesShown = 100

func (t *term) status(ctx context.Context) Status {
	m := t.c.Migration()
	view, _ := t.c.node.StaleView()
	s := Status{
		Mode: m.Mode.String(), ActiveSystem: m.Decides(m.Namespace).String(), Epoch: m.Epoch, GateClosed: m.GateClosed,
		Percentage: m.Percentage, Canary: m.Canary, Namespace: m.Namespace, Since: m.ChangedAt, Reason: m.Reason,
		Leader: t.c.cfg.NodeID, Ready: t.ready.Load(), Enhanced: systemStatus(withoutForeign(view, &m), &m),
		Legacy:      LegacyStatus{Kind: m.Legacy, Host: m.LegacyHost, ID: t.c.storeID()},
		ShadowQueue: t.queue.size(),
		Shadow:      t.c.shadow.counts(), Mismatches: t.c.shadow.newest(mismatchesShown), Switches: t.c.history.all(),
	}
	behind, known := t.behind()
	s.MirrorBehind, s.MirrorUnknown = behind, !known && m.Mode != lockcluster.ModeLegacy // which has no mirror
	s.Health = t.c.health()
	if m.Legacy == "" {
		s.Legacy.Problem = whyNot(t.c.noStore())
		if a := t.c.findAttached(ctx); a != nil {
			s.Available = a.Kind
			if a.Host != "" {
				s.Available += " on " + a.Host
			}
		}
		return s
	}
	ctx, cancel := answerable(ctx)
	defer cancel()
	old, err := t.legacyView(ctx, &m)
	if err == nil && t.otherStore.Load() != nil {
		err = t.otherStoreErr() // what is there can be read, and is another cluster's
	}
	to := lockcluster.SystemEnhanced
	if m.Decides(m.Namespace) == to {
		to = lockcluster.SystemLegacy
	}
	s.SwitchTo = to.String()
	if err != nil {
		err = t.c.advised(&m, err)
		s.Legacy.Problem, s.Legacy.Refused = err.Error(), t.otherStore.Load() != nil || errors.Is(err, lockcluster.ErrOtherStore)
		s.SwitchWhyNot = whyNot(unusable(&m, to, err))
		return s
	}
	s.Legacy.Reachable, s.Legacy.SystemStatus = true, systemStatus(old, &m)
	if s.Legacy.Followed = t.followed(ctx, &m); s.Legacy.Followed {
		s.MirrorUnknown = false // it is copied all the time
	}
	s.Criteria, _ = t.criteria(&m) // the switch itself tells whether they are met
	_, _, err = t.mayGo(ctx, &m, to, false)
	s.SwitchReady, s.SwitchWhyNot = err == nil, whyNot(err)
	return s
}

// whyNot is the refusal of a switch in a line.
func whyNot(err error) string {
	if err == nil {
		return ""
	}
	return strings.TrimPrefix(inALine(err), lockcluster.ErrRefused.Error()+": ")
}

// inALine is the text of err, which may be several errors joined.
func inALine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }

// systemStatus says what a system holds: in the namespace of the migration, or
// everything where no legacy system is attached.
func systemStatus(r state.Reader, m *lockcluster.Migration) SystemStatus {
	if m.Legacy == "" {
		stats := state.GetStats(r)
		return SystemStatus{Locks: int(stats.Locks), CommandLocks: int(stats.CommandLocks), Documents: int(stats.Documents)} // in memory
	}
	var s SystemStatus
	digest := sha256.New()
	for _, kind := range []struct {
		is lockcluster.RecordKind
		n  *int
	}{{lockcluster.RecordLock, &s.Locks}, {lockcluster.RecordCommand, &s.CommandLocks}, {lockcluster.RecordDocument, &s.Documents}} {
		state.Keys(r, m.Namespace, kind.is, "", func(key string) bool {
			*kind.n++
			if m.Mode == lockcluster.ModeShadow {
				fmt.Fprintf(digest, "%d %q %s\n", kind.is, key, holding(r, m.Namespace, kind.is, key))
			}
			return true
		})
	}
	sum := digest.Sum(nil)
	if m.Mode != lockcluster.ModeShadow {
		sum, _ = state.ContentDigest(r, m.Namespace)
	}
	s.Digest = hexShort(sum)
	return s
}
