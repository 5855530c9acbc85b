package bridge

import (
	"time"

	"github.com/lockcluster/lockcluster"
)

// MigrationMode is a value of the setting migration.mode.
type MigrationMode string

// ValidationMode is mode shadow.
const ValidationMode MigrationMode = modeShadow

// LegacyConfig holds the settings of the block "locks".
type LegacyConfig struct {
	LockTimeout time.Duration
	LockRetries int
}

// EnhancedConfig summarizes [Plan] and [Options].
type EnhancedConfig struct {
	// Backend is "boltdb" in LegacyMode, otherwise the enhanced system's backend.
	Backend           string
	EnabledFeatures   []string // enabled flags that are off by default; never nil
	CompatibilityMode bool
	LegacyMode        bool // no setting gives a key to the enhanced system
	FallbackEnabled   bool
	ValidationMode    bool // the enhanced system only shadows the legacy one
	LockTimeout       time.Duration
	LockRetries       int
}

// ConfigBridge translates settings by the rules of [Effective] and [Decode], for an
// Atlantis whose own store is attached.
type ConfigBridge struct{ values Values }

// NewConfigBridge returns a bridge for the values from [Load], [FromEnv] or [FromSettings].
// Nil stands for an unchanged Atlantis configuration.
func NewConfigBridge(v Values) *ConfigBridge { return &ConfigBridge{values: v} }

// TranslateConfig returns what the settings mean for the enhanced system.
func (b *ConfigBridge) TranslateConfig() EnhancedConfig {
	site := Site{Legacy: backendBoltDB}
	v := b.values.For(site)
	o := Decode(v.Settings())
	c := EnhancedConfig{
		Backend: backendBoltDB, EnabledFeatures: []string{},
		CompatibilityMode: v.on(nameCompatibility), FallbackEnabled: v.on(nameFallback),
		LegacyMode:     decides(v, site) == lockcluster.SystemLegacy,
		ValidationMode: effective(v, site).Mode == lockcluster.ModeShadow,
		LockTimeout:    o.AcquireTimeout, LockRetries: o.AcquireRetries,
	}
	if !c.LegacyMode {
		c.Backend = v.text(nameBackend)
	}
	for _, f := range Features() {
		if o.Features[f.Name] && !f.Default {
			c.EnabledFeatures = append(c.EnabledFeatures, f.Name)
		}
	}
	return c
}
