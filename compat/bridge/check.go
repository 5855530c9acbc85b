package bridge

import (
	"fmt"
	"time"
)

// Site is what settings are checked against.
type Site struct {
	// Offline: nothing is known about the cluster, and what depends on it is
	// not checked.
	Offline bool
	Nodes   int    // of the cluster; 0: not known
	Legacy  string // name of the attached legacy system, empty for none
}

// hasLegacy reports whether a legacy system is attached, as far as is known.
func (s Site) hasLegacy() bool { return s.Offline || s.Legacy != "" }

const attachHint = "attach one with --legacy-boltdb FILE or --legacy-redis URL"

// How to attach a legacy system to a cluster that holds locks, or held some: with the cluster's locks, or with those of the
// legacy system.
const (
	AttachWithClusterLocks = "lockcluster cluster mode blue-green --authority enhanced"
	AttachWithLegacyLocks  = "lockcluster cluster mode legacy --authority legacy"
)

// AttachHint says what both do, in a sentence.
const AttachHint = "attach it by \"" + AttachWithClusterLocks + "\", which keeps the cluster's locks, or by \"" + AttachWithLegacyLocks +
	"\", which keeps the old system's (--dry-run lists those that would be lost)"

// ReattachHint is [AttachHint] where perhaps no node has a legacy system.
const ReattachHint = "if no node has one, start one with --legacy-boltdb FILE, or all with --legacy-redis URL; " + AttachHint

func contradiction(at Place, name, format string, args ...any) *Problem {
	return &Problem{Place: at, Name: name, Text: fmt.Sprintf(format, args...)}
}

// Check reports settings that contradict each other or the site. Each value is
// known to be possible by itself. Errors are [Problems].
func Check(v Values, site Site) error {
	return check(v, site).asError()
}

func check(v Values, site Site) Problems {
	c := checker{Values: v.For(site)}
	if !v.is(nameEnabled, textFalse) { // else nothing of it counts
		c.backend(site)
		c.mode(site)
	}
	c.rollback(site)
	return c.problems
}

type checker struct {
	Values
	problems Problems
}

func (c *checker) refuse(name, format string, args ...any) {
	value := c.Values[name]
	c.problems = append(c.problems, contradiction(value.At, value.name(name), format, args...))
}

// backend checks where the enhanced system is to keep its locks.
func (c *checker) backend(site Site) {
	backend := c.text(nameBackend)
	if c.text(nameRedis) != "" && backend != backendRedis {
		c.refuse(nameRedis, "is for backend redis, but %s is %s", nameBackend, backend)
	}
	switch {
	case backend == backendRaft:
	case backend == backendRedis && c.text(nameRedis) == "":
		c.refuse(nameBackend, "redis needs the address of a Redis: set %s to host:port or a URL; Atlantis's own Redis is attached with --legacy-redis URL", nameRedis)
	case backend == backendRedis && site.Nodes > 1:
		c.refuse(nameBackend, "with redis each process stands alone, and --initial-cluster names %d: leave that out, and start each with the same %s", site.Nodes, nameRedis)
	case site.Nodes > 1:
		c.refuse(nameBackend, "boltdb keeps the locks of a single node in its file, and this cluster has %d: use raft, or leave it out", site.Nodes)
	case site.Legacy != "":
		c.refuse(nameBackend, "%s serves no legacy system beside its own locks: use raft, or leave --legacy-%s out "+
			"and bring Atlantis's locks over with \"lockcluster import\"", backend, site.Legacy)
	default:
		if mode := impliedMode(c.Values, site); mode != "" && mode != modeEnhanced {
			c.refuse(modeName(c.Values), "%s needs two lock systems, and %s %s serves one: use raft", c.text(modeName(c.Values)), nameBackend, backend)
		}
	}
}

// mode checks the settings that depend on how the two systems share the work.
func (c *checker) mode(site Site) {
	mode := impliedMode(c.Values, site)
	needsLegacy := mode != "" && mode != modeEnhanced
	if needsLegacy && !site.hasLegacy() {
		name := modeName(c.Values)
		c.refuse(name, "%s needs a legacy system, and none is attached: %s", c.text(name), attachHint)
	}
	if c.is(nameValidation, textTrue) && mode != modeShadow {
		c.refuse(nameValidation, "true is mode shadow, but %s is %s", nameMode, mode)
	}
	if mode != modeGradual {
		rest := "is for mode gradual: set " + nameMode + " to gradual"
		if mode != "" {
			rest = fmt.Sprintf("is for mode gradual, but the mode is %s", mode)
		}
		if c.given(namePercentage) && c.text(namePercentage) != "0" {
			c.refuse(namePercentage, "%s %s", c.text(namePercentage), rest)
		}
		if c.given(nameCanary) && c.text(nameCanary) != "[]" {
			c.refuse(nameCanary, "%s", rest)
		}
	}
	switch {
	case c.is(nameActive, modeEnhanced) && mode == "" && site.hasLegacy():
		c.refuse(nameActive, "enhanced is for mode blue-green: set %s to blue-green", nameMode)
	case c.is(nameActive, modeEnhanced) && mode != "" && mode != modeBlueGreen && mode != modeEnhanced:
		c.refuse(nameActive, "enhanced is for mode blue-green, but the mode is %s", mode)
	case c.is(nameActive, modeLegacy) && mode == modeEnhanced:
		c.refuse(nameActive, "legacy, but in mode enhanced there is no legacy system")
	}
}

// rollback checks the guard of the enhanced system.
func (c *checker) rollback(site Site) {
	if c.is(nameAutomatic, textTrue) && !site.hasLegacy() {
		c.refuse(nameAutomatic, "true needs a legacy system to go back to, and none is attached: %s", attachHint)
	}
	if c.is(nameAutomatic, textTrue) && c.is(nameFallback, textFalse) {
		c.refuse(nameAutomatic, "true, but %s false forbids it", nameFallback)
	}
	if c.is(nameAutomatic, textTrue) && c.is(nameMetrics, textFalse) {
		c.refuse(nameAutomatic, "true needs the figures of both systems, and %s is false", nameMetrics)
	}
	window, interval := c.duration(nameWindow), c.duration(nameInterval)
	if interval > window {
		name := nameInterval
		if !c.given(name) {
			name = nameWindow
		}
		c.refuse(name, "the window (%s) is shorter than the time between two looks at it (%s)", formatDuration(window), formatDuration(interval))
	}
}

func (v Values) duration(name string) time.Duration {
	d, err := time.ParseDuration(v.text(name))
	if err != nil {
		panic(fmt.Sprintf("normal form of %s: %v", name, err)) // [Setting.Normal] has made it
	}
	return d
}

// impliedMode returns the mode that the settings ask for, without
// enabled=false; empty if that is left to whether a legacy system is attached.
// Settings from before there was a mode say it in other ways; without a legacy
// system their defaults ask for nothing.
func impliedMode(v Values, site Site) string {
	if site.Offline && v.Embedded() != "" {
		site = Site{} // a process without a cluster has no legacy system at another node
	}
	switch {
	case v.given(nameMode):
		return v.text(nameMode)
	case v.is(nameValidation, textTrue):
		return modeShadow
	case !v.is(nameEnabled, textTrue):
		return ""
	case v.is(nameActive, modeLegacy), v.given(nameActive) && site.hasLegacy():
		return modeBlueGreen
	case v.given(namePercentage) && (site.hasLegacy() || v.text(namePercentage) != "0"):
		return modeGradual
	case v.given(nameCanary) && (site.hasLegacy() || v.text(nameCanary) != "[]"):
		return modeGradual
	}
	return ""
}

// modeName returns the setting that impliedMode has it from.
func modeName(v Values) string {
	switch {
	case v.given(nameMode):
		return nameMode
	case v.is(nameValidation, textTrue):
		return nameValidation
	case v.given(nameActive):
		return nameActive
	case v.given(namePercentage):
		return namePercentage
	}
	return nameCanary
}
