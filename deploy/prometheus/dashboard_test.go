package prometheus_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// Prometheus accepts every query of the Grafana dashboard.
func TestDashboardQueriesPassPromtool(t *testing.T) {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(mustRead(t, "../grafana/dashboard.json"), &dashboard); err != nil {
		t.Fatal(err)
	}
	rules, n := []byte("groups:\n- name: dashboard\n  rules:\n"), 0
	variables := strings.NewReplacer("$__rate_interval", "1m", "$__range", "6h")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			n++
			rules = fmt.Appendf(rules, "  - {record: query%d, expr: %q}\n", n, variables.Replace(target.Expr))
		}
	}
	file := filepath.Join(t.TempDir(), "queries.yml")
	if err := os.WriteFile(file, rules, 0o600); err != nil {
		t.Fatal(err)
	}
	if out := run(t, "check", "rules", file); n == 0 || !strings.Contains(out, fmt.Sprintf("SUCCESS: %d rules found", n)) {
		t.Errorf("%d queries:\n%s", n, out)
	}
}

func TestEachAlertHasARunbookEntry(t *testing.T) {
	var f ruleFile
	if err := yaml.Unmarshal(mustRead(t, rulesFile), &f); err != nil {
		t.Fatal(err)
	}
	runbook := string(mustRead(t, "../../docs/ALERTS.md"))
	for _, g := range f.Groups {
		for _, r := range g.Rules {
			if !strings.Contains(runbook, "\n| `"+r.Alert+"` |") {
				t.Errorf("docs/ALERTS.md lacks %s", r.Alert)
			}
		}
	}
}
