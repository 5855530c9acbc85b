package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/migration/controller"
)

// The states of an item of the checklist.
const (
	preflightOK     = "ok"
	preflightTodo   = "todo"
	preflightManual = "manual" // the cluster cannot verify it
)

// preflightItem is one line of the pre-flight checklist.
type preflightItem struct {
	Item   string `json:"item"`
	State  string `json:"state"`
	Detail string `json:"detail"`
}

// printDryRun prints the dry run of a switch to the enhanced system with the checklist.
// The checklist is also printed beside a refusal, which is then returned.
func (a *app) printDryRun(ctx context.Context, c *connection, res *lockcluster.SwitchResult, refusal error) error {
	if refusal != nil && (a.json() || !errors.Is(refusal, lockcluster.ErrRefused)) {
		return refusal
	}
	settings, status, err := c.running(ctx)
	if err != nil {
		return errors.Join(refusal, fmt.Errorf("read the state for the pre-flight checklist: %w", err))
	}
	answer := struct {
		*lockcluster.SwitchResult
		Preflight []preflightItem `json:"preflight,omitempty"`
	}{SwitchResult: res}
	if status.Legacy.Kind != "" && status.ActiveSystem != lockcluster.SystemEnhanced.String() {
		answer.Preflight = preflight(&status, settings)
	}
	return errors.Join(refusal, a.print(answer, func(w io.Writer) {
		if len(answer.Preflight) > 0 {
			t := newTable(w, "PRE-FLIGHT", "STATE", "DETAIL")
			for _, item := range answer.Preflight {
				t.row(item.Item, item.State, item.Detail)
			}
			t.flush()
			say(w, "\n")
		}
		if refusal == nil {
			switchTable(w, res)
		}
	}))
}

// preflight evaluates the checklist. Only the current leader's history is known, so a
// missing shadow run or rollback is for the operator to confirm.
func preflight(s *controller.Status, settings map[string]string) (items []preflightItem) {
	add := func(item string, ok bool, found, otherwise, advice string) {
		if ok {
			items = append(items, preflightItem{item, preflightOK, found})
		} else {
			items = append(items, preflightItem{item, otherwise, advice})
		}
	}
	values, _ := bridge.FromSettings(settings)
	add("configuration", bridge.Check(values, bridge.Site{Legacy: s.Legacy.Kind}) == nil, "valid",
		preflightTodo, "not valid: lockcluster config validate --enhanced-locking")

	add("shadow mode", s.Shadow.Compared > 0, fmt.Sprintf("operations compared: %d", s.Shadow.Compared),
		preflightManual, "this leader has compared no operation: lockcluster cluster mode shadow")

	var samples, needed uint64
	if s.Health != nil {
		samples, needed = s.Health.Answer.LegacyLatency.Samples, s.Health.Answer.MinSamples
	}
	measured := fmt.Sprintf("legacy operations in one window: %d", samples)
	add("baseline metrics", samples >= max(needed, 1), measured,
		preflightTodo, fmt.Sprintf("%s; a comparison needs %d", measured, needed))

	flags := bridge.NewConfigBridge(values).TranslateConfig().EnabledFeatures
	add("feature flags", len(flags) == 0, "no optional flag is enabled",
		preflightTodo, "enable after the switch, one at a time: "+strings.Join(flags, ", "))

	rolledBack := slices.ContainsFunc(s.Switches, func(c controller.Change) bool {
		return c.Error == "" && c.From == "blue-green enhanced" && strings.HasSuffix(c.To, "legacy")
	})
	add("rollback rehearsed", rolledBack, "this leader has switched back to legacy",
		preflightManual, "this leader has seen none: switch to enhanced and back at a quiet time")

	features := bridge.Decode(settings).Features
	add("metrics and health checks", features[bridge.FeatureMetrics] && features[bridge.FeatureHealth], "enabled",
		preflightTodo, "enable the feature flags "+bridge.FeatureMetrics+" and "+bridge.FeatureHealth)

	return append(items,
		preflightItem{"backup", preflightManual, "copy the legacy store, and run: lockcluster cluster snapshot save FILE"},
		preflightItem{"monitoring", preflightManual, "load the alert rules; watch CPU, memory, disk and the duration of plans"},
	)
}
