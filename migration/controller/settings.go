package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// Settings that are not for people begin with internalPrefix.
const (
	settingObservation = internalPrefix + "shadow" // see [observation]
	internalPrefix     = "internal."
)

// SettingsRequest changes replicated settings, all or none.
type SettingsRequest struct {
	Assignments []bridge.Assignment `json:"assignments"`
	Reason      string              `json:"reason,omitempty"`
}

// Settings returns the replicated settings that were given.
func (c *Controller) Settings(ctx context.Context) (settings map[string]string, err error) {
	err = c.node.Read(ctx, func(r state.Reader, _ uint64) { settings = settingsOf(r) })
	return settings, err
}

func settingsOf(r state.Reader) map[string]string {
	out := map[string]string{}
	for _, s := range state.Settings(r) {
		if !strings.HasPrefix(s.Name, internalPrefix) {
			out[s.Name] = s.Value
		}
	}
	return out
}

// SetSettings changes replicated settings, live on every node. Those that ask
// for another mode or active system are a change of the migration state, with
// all that belongs to it.
func (c *Controller) SetSettings(ctx context.Context, req SettingsRequest) (lockcluster.SettingsResult, error) {
	out, err := c.control(ctx, controlRequest{Config: &req})
	if err != nil || out.Settings == nil {
		return lockcluster.SettingsResult{}, err
	}
	return *out.Settings, nil
}

func (t *term) settings() (settings map[string]string) {
	t.c.node.StaleRead(func(r state.Reader, _ uint64) { settings = settingsOf(r) })
	return settings
}

func (t *term) setSettings(ctx context.Context, req SettingsRequest) (res lockcluster.SettingsResult, err error) {
	m := t.c.Migration()
	current := t.settings()
	site := bridge.Site{Legacy: m.Legacy}
	changes, err := bridge.Changes(site, current, req.Assignments)
	if err != nil {
		if _, wrong := bridge.NormalizeAll(req.Assignments); wrong == nil { // it is the present state that forbids it
			return res, fmt.Errorf("%w: %w", lockcluster.ErrRefused, err)
		}
		return res, fmt.Errorf("%w: %w", lockcluster.ErrInvalid, err)
	}
	merged := maps.Clone(current)
	for name, value := range changes {
		if value == "" {
			delete(merged, name)
		} else {
			merged[name] = value
		}
	}
	ends := t.ending(&m)
	if err := t.follow(ctx, &m, merged, site, req.Reason); err != nil {
		return res, err
	}
	if err := t.store(ctx, changes); err != nil {
		return res, err
	}
	m = t.c.Migration()
	res = lockcluster.SettingsResult{Changes: changes, Epoch: m.Epoch, Mode: m.Mode.String(), Active: m.Decides(m.Namespace).String(), Why: []string{}}
	t.c.node.StaleRead(func(_ state.Reader, index uint64) { res.Index = index })
	res.Why = append(res.Why, bridge.Effective(merged, site).Why...)
	if ends != "" && m.Decides(m.Namespace) != lockcluster.SystemEnhanced {
		res.Why = append(res.Why, ends)
	}
	return res, nil
}

// follow changes the migration state to what settings ask for.
func (t *term) follow(ctx context.Context, m *lockcluster.Migration, settings map[string]string, site bridge.Site, reason string) error {
	plan := bridge.Effective(settings, site)
	if plan.Mode == 0 || m.Legacy == "" {
		return nil
	}
	if reason == "" {
		reason = "config set"
	}
	if plan.Mode == lockcluster.ModeBlueGreen {
		if m.Mode == plan.Mode && m.Active == plan.Active {
			return nil
		}
		if authorityOf(m) != plan.Active || m.Mode == lockcluster.ModeGradual {
			_, err := t.switchTo(ctx, lockcluster.SwitchRequest{To: plan.Active.String(), Reason: reason})
			return err
		}
	}
	_, err := t.setMode(ctx, lockcluster.ModeRequest{
		Mode: plan.Mode.String(), Percentage: &plan.Percentage, Canary: plan.Canary, Reason: reason,
	})
	return err
}

// store writes settings into the log.
func (t *term) store(ctx context.Context, changes map[string]string) error {
	if len(changes) == 0 {
		return nil
	}
	req := lockcluster.SetConfig{}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		req.Settings = append(req.Settings, lockcluster.Setting{Name: name, Value: changes[name]})
	}
	res, err := t.c.node.Do(ctx, lockcluster.RequestID{}, req)
	if err != nil {
		return fmt.Errorf("store the settings: %w", err)
	}
	if res.Status != lockcluster.StatusApplied {
		return fmt.Errorf("%w: %s", lockcluster.ErrRefused, res.Text)
	}
	return nil
}

// noteState makes the settings say what the migration state has become, so that
// "config get" and a later "config set" go by the truth. The time for the change may be up.
func (t *term) noteState(ctx context.Context, m *lockcluster.Migration) {
	if now := t.c.Migration(); now.Epoch > m.Epoch && !sameMode(&now, m) {
		return // a later leader has changed the state, and its settings
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), t.c.cfg.RequestTimeout)
	defer cancel()
	if err := errors.Join(t.store(ctx, bridge.ChangesTo(m, t.settings())), t.noteTaken(ctx, m)); err != nil {
		t.warn("the settings do not say yet what the migration state is", err)
	}
}

// correctSettings does what [term.noteState] has failed to do, or a leader that was lost before it. Otherwise the next
// change of any setting would change the migration state back. It does nothing while a gate is closed: it will be opened.
func (t *term) correctSettings(ctx context.Context, m *lockcluster.Migration) error {
	if m.GateClosed {
		return nil
	}
	if err := t.noteTaken(ctx, m); err != nil {
		return err
	}
	if m.Legacy == "" || t.c.setting(settingConfigured) == configuredBegun {
		return nil // the settings do not change the state, or the state is still to follow them
	}
	settings := t.settings()
	plan, asked := bridge.Effective(settings, bridge.Site{Legacy: m.Legacy}), *m
	asked.Mode, asked.Active, asked.Percentage, asked.Canary = plan.Mode, cmp.Or(plan.Active, m.Active), plan.Percentage, plan.Canary
	if sameMode(m, &asked) {
		return nil
	}
	return t.store(ctx, bridge.ChangesTo(m, settings))
}

// OnSettings calls f with the replicated settings, now and whenever they have
// changed, until ctx ends. In a new cluster they are those that this node was started with,
// until it is founded. The first call waits until the node has caught up with a
// leader: before that it knows old settings, or none.
func (c *Controller) OnSettings(ctx context.Context, f func(settings map[string]string)) {
	for c.node.Read(ctx, func(state.Reader, uint64) {}) != nil {
		if !c.sleep(ctx, retryPause) {
			return
		}
	}
	var last map[string]string
	told := len(c.cfg.Settings) == 0 // which of this node's settings do not count
	for {
		var now map[string]string
		c.node.StaleRead(func(r state.Reader, _ uint64) {
			now = settingsOf(r)
			switch {
			case told:
			case state.GetSetting(r, settingFounded) == "":
				now = c.cfg.Settings
			default:
				c.tellOverruled(now)
				told = true
			}
		})
		if last == nil || !maps.Equal(now, last) {
			f(now)
			last = now
		}
		if !c.sleep(ctx, settingsPause) {
			return
		}
	}
}

// tellOverruled logs which settings of this node's configuration the cluster has in another form.
func (c *Controller) tellOverruled(now map[string]string) {
	var names []string
	for name, value := range c.cfg.Settings {
		if now[name] != value {
			names = append(names, name)
		}
	}
	if slices.Sort(names); len(names) > 0 {
		c.log.Warn("settings in this node's configuration have no effect: those of the cluster count", "settings", strings.Join(names, ", "),
			"advice", "lockcluster config get shows them, config set changes them")
	}
}

// settingsPause is how late a node may notice a changed setting.
const settingsPause = 500 * time.Millisecond
