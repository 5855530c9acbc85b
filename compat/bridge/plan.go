package bridge

import (
	"fmt"
	"maps"
	"strconv"

	"github.com/lockcluster/lockcluster"
)

// Plan is what settings ask of the migration state.
type Plan struct {
	// Mode is zero when that depends on a cluster that is not known (offline).
	Mode lockcluster.Mode
	// Active decides. In [lockcluster.ModeGradual] it is zero: there it is the
	// system that decided when the mode began, which no setting says.
	Active     lockcluster.System
	Percentage uint32                   // in ModeGradual
	Canary     []lockcluster.CanaryRule // in ModeGradual
	Why        []string                 // for people, a line each
}

// Effective says what replicated settings ask of the migration state: enabled
// =false is mode legacy; else migration.mode counts, and within it active-system
// or traffic-percentage. Without any of them a cluster with a legacy system is
// in mode legacy, one without in mode enhanced. Settings of a newer version are
// left out. [Check] finds those that contradict each other.
func Effective(settings map[string]string, site Site) Plan {
	v, unread := FromSettings(settings)
	usable := v.For(site)
	p := effective(usable, site)
	if len(usable) < len(v) {
		p.note("%s", BackendIgnored)
	}
	for _, name := range unread {
		p.note("%s is left out: this version does not understand it", name)
	}
	for i := range registry {
		if s := &registry[i]; s.NoEffect != "" && v.given(s.Name) {
			p.note("%s has no effect: %s", s.Name, s.NoEffect)
		}
	}
	return p
}

// ChangesTo returns the changes after which the current settings ask for the migration
// state m: the reverse of [Effective]. An empty value unsets a setting.
func ChangesTo(m *lockcluster.Migration, current map[string]string) map[string]string {
	changes := map[string]string{nameEnabled: "", nameMode: "", nameActive: "", namePercentage: "", nameCanary: "", nameValidation: ""}
	switch m.Mode {
	case lockcluster.ModeShadow:
		changes[nameMode] = modeShadow
	case lockcluster.ModeBlueGreen:
		changes[nameMode], changes[nameActive] = modeBlueGreen, m.Active.String()
	case lockcluster.ModeGradual:
		changes[nameMode] = modeGradual
		if m.Percentage > 0 {
			changes[namePercentage] = strconv.Itoa(int(m.Percentage))
		}
		if len(m.Canary) > 0 {
			changes[nameCanary] = FormatCanary(m.Canary)
		}
	}
	maps.DeleteFunc(changes, func(name, value string) bool {
		return current[name] == value || name == nameEnabled && current[name] == textTrue
	})
	return changes
}

func (p *Plan) note(format string, args ...any) { p.Why = append(p.Why, fmt.Sprintf(format, args...)) }

func effective(v Values, site Site) (p Plan) {
	mode := impliedMode(v, site)
	switch {
	case v.is(nameEnabled, textFalse):
		p.note("%s is false: Atlantis's own store decides, whatever else is set", nameEnabled)
		if !site.hasLegacy() {
			p.note("none is attached: this cluster takes no locks, and Atlantis keeps them itself; %s, or set %s to true", attachHint, nameEnabled)
		}
		if v.given(nameBackend) {
			p.note("%s has no effect while %s is false", nameBackend, nameEnabled)
		}
		mode = modeLegacy
	case mode != "":
		p.note("%s is %s: mode %s", modeName(v), v.text(modeName(v)), mode)
	default:
		mode = p.unsaid(v, site)
	}
	if mode == "" {
		return p
	}
	m, err := lockcluster.ParseMode(mode)
	if err != nil {
		panic(fmt.Sprintf("choice of %s: %v", nameMode, err)) // a choice is a mode
	}
	p.Mode = m
	p.within(v)
	return p
}

// unsaid is the mode that no setting asks for.
func (p *Plan) unsaid(v Values, site Site) string {
	on := v.is(nameEnabled, textTrue)
	switch {
	case v.Embedded() != "":
		p.note("%s %s serves one lock system: mode enhanced", nameBackend, v.Embedded())
		return modeEnhanced
	case site.Offline:
		p.note("no mode is set: legacy where a legacy system is attached, else enhanced")
		return ""
	case site.Legacy == "":
		p.note("no legacy system is attached: mode enhanced")
		return modeEnhanced
	case on:
		p.note("%s is true, but no mode is set: mode legacy until %s says more; shadow is the first step", nameEnabled, nameMode)
	default:
		p.note("the legacy system %s is attached and no mode is set: mode legacy", site.Legacy)
	}
	return modeLegacy
}

// within adds who decides in the mode.
func (p *Plan) within(v Values) {
	switch p.Mode {
	case lockcluster.ModeEnhanced:
		p.Active = lockcluster.SystemEnhanced
	case lockcluster.ModeLegacy:
		p.Active = lockcluster.SystemLegacy
	case lockcluster.ModeShadow:
		p.Active = lockcluster.SystemLegacy
		p.note("the enhanced system does everything after the fact; no client sees its answers")
	case lockcluster.ModeBlueGreen:
		p.Active = lockcluster.SystemLegacy
		if v.text(nameActive) == modeEnhanced {
			p.Active = lockcluster.SystemEnhanced
		}
		p.note("%s is %s: the other system holds a mirror", nameActive, p.Active)
	case lockcluster.ModeGradual:
		p.gradual(v)
	}
}

func (p *Plan) gradual(v Values) {
	n, err := strconv.ParseUint(v.text(namePercentage), 10, 32)
	if err != nil {
		panic(fmt.Sprintf("normal form of %s: %v", namePercentage, err)) // [Setting.Normal] has made it
	}
	p.Percentage = uint32(n)
	if p.Canary, err = ParseCanary(v.text(nameCanary)); err != nil {
		panic(fmt.Sprintf("normal form of %s: %v", nameCanary, err))
	}
	p.note("%d %% of the lock keys go to the enhanced system; a held lock stays where it is until it is released", n)
	if len(p.Canary) > 0 {
		p.note("canary rules (%d) send more of them there, at every percentage", len(p.Canary))
	}
	if v.given(nameActive) {
		p.note("%s counts in mode blue-green only", nameActive)
	}
}
