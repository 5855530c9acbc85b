package controller

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// observation is what the latest time in mode shadow has come to. It is kept among the
// settings, so that neither a failover nor another mode forgets it.
type observation struct {
	Since       time.Time `json:"since"`          // when shadowing began
	Until       time.Time `json:"until,omitzero"` // when it ended; zero while it lasts
	Operations  uint64    `json:"operations"`     // decided by the legacy system
	Compared    uint64    `json:"compared"`       // of these, answered by both; the rest was skipped
	Failures    uint64    `json:"bad"`            // differed, or had no answer
	Outages     uint64    `json:"outages"`        // of Failures, those without an answer
	Unexplained uint64    `json:"unexplained"`    // differed, and nobody has accepted it
}

// observationPause is how much of the observation a leader may lose by dying.
const observationPause = time.Second

// storedObservation returns the observation as it is stored.
func (t *term) storedObservation() (kept observation) {
	text := ""
	t.c.node.StaleRead(func(r state.Reader, _ uint64) { text = state.GetSetting(r, settingObservation) })
	if text != "" {
		_ = json.Unmarshal([]byte(text), &kept) // our own writing
	}
	return kept
}

// storeObservation stores the observation if it has changed.
func (t *term) storeObservation(ctx context.Context) error {
	now := t.c.shadow.observation()
	if now == t.storedObservation() {
		return nil
	}
	b, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return t.store(ctx, map[string]string{settingObservation: string(b)})
}

// observe begins a new observation when mode shadow has begun, and ends it when another mode has.
func (t *term) observe(mode lockcluster.Mode) {
	last, now := t.c.shadow.observation(), time.Now().UTC().Round(time.Second)
	switch lasts := !last.Since.IsZero() && last.Until.IsZero(); {
	case mode == lockcluster.ModeShadow && !lasts:
		t.c.shadow.clear(observation{Since: now})
	case mode != lockcluster.ModeShadow && lasts:
		t.c.shadow.end(now)
	}
}

// criteria checks whether a cutover to the enhanced system is wise by the
// settings under switch-criteria; without any it is.
func (t *term) criteria(m *lockcluster.Migration) (checks []string, err error) {
	want, have := bridge.Decode(t.settings()).Criteria, t.c.shadow.observation()
	var errs []error
	require := func(ok bool, format string, args ...any) {
		text := fmt.Sprintf(format, args...)
		checks = append(checks, text)
		if !ok {
			errs = append(errs, errors.New(text))
		}
	}
	if m.Mode == lockcluster.ModeShadow || want.NoDivergence {
		require(have.Unexplained == 0, "%d divergences that nobody has explained (want 0; \"lockcluster migration report\" lists them, "+
			"\"migration report --clear\" accepts them)", have.Unexplained)
	}
	if want.MinValidationTime > 0 {
		lasted := have.lasted().Round(time.Second)
		require(lasted >= want.MinValidationTime, "%s in mode shadow (want %s)", lasted, want.MinValidationTime)
	}
	if want.MinSuccessfulOperations > 0 {
		require(have.Compared >= uint64(want.MinSuccessfulOperations), "%d operations compared (want %d)", have.Compared, want.MinSuccessfulOperations) // above 0
	}
	if want.MaxErrorRate < 1 && have.Operations > 0 {
		rate := float64(have.Failures) / float64(have.Operations)
		require(rate <= want.MaxErrorRate, "%.4f of the operations failed or differed (want at most %g)", rate, want.MaxErrorRate)
	}
	if err = errors.Join(errs...); err != nil {
		err = fmt.Errorf("%w: the criteria for a switch are not met (--force leaves them out): %w", lockcluster.ErrRefused, err)
	}
	return checks, err
}

// lasted returns how long the observation has lasted.
func (t observation) lasted() time.Duration {
	switch {
	case t.Since.IsZero():
		return 0
	case t.Until.IsZero():
		return time.Since(t.Since)
	}
	return t.Until.Sub(t.Since)
}
