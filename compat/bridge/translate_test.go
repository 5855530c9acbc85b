package bridge

import (
	"fmt"
	"testing"

	"github.com/lockcluster/lockcluster"
)

func ExampleConfigBridge_TranslateConfig() {
	for _, yaml := range []string{
		"locks: {timeout: 30s}",
		"enhanced-locking: {migration: {validation-mode: true}}",
		"enhanced-locking: {priority-queue: true, migration: {mode: blue-green, active-system: enhanced}}",
	} {
		values, err := Load([]byte(yaml), "atlantis.yaml", nil)
		if err != nil {
			panic(err)
		}
		fmt.Printf("%+v\n", NewConfigBridge(values).TranslateConfig())
	}
	// Output:
	// {Backend:boltdb EnabledFeatures:[] CompatibilityMode:true LegacyMode:true FallbackEnabled:true ValidationMode:false LockTimeout:30s LockRetries:3}
	// {Backend:boltdb EnabledFeatures:[] CompatibilityMode:true LegacyMode:true FallbackEnabled:true ValidationMode:true LockTimeout:30s LockRetries:3}
	// {Backend:raft EnabledFeatures:[priority-queuing] CompatibilityMode:true LegacyMode:false FallbackEnabled:true ValidationMode:false LockTimeout:30s LockRetries:3}
}

// The default block with enabled: true is valid on one node, with and without a legacy system.
func TestDefaultBlockEnabled(t *testing.T) {
	given := settings(t, "enabled=true backend=boltdb compatibility=true metrics=true validation=false percent=0 fallback=true")
	v, _ := FromSettings(given)
	for site, want := range map[Site]lockcluster.Mode{
		{Offline: true}:              lockcluster.ModeEnhanced,
		{Nodes: 1, Legacy: "boltdb"}: lockcluster.ModeGradual,
	} {
		if err := Check(v, site); err != nil {
			t.Errorf("%+v: %v", site, err)
		}
		if p := Effective(given, site); p.Mode != want || p.Percentage != 0 {
			t.Errorf("%+v: got %+v, want mode %s", site, p, want)
		}
	}
}
