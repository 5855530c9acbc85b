package prometheus_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.yaml.in/yaml/v3"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth/audit"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/kept"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
)

const (
	rulesFile = "alerts.yml"
	testsFile = "alerts_test.yml"
)

type ruleFile struct {
	Groups []struct {
		Rules []rule `yaml:"rules"`
	} `yaml:"groups"`
}

type rule struct {
	Alert string `yaml:"alert"`
	Expr  string `yaml:"expr"`
	For   string `yaml:"for"`
}

func mustRead(tb testing.TB, file string) []byte {
	tb.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

// promtool returns where promtool is, empty if it is nowhere.
func promtool() string {
	if p, err := exec.LookPath("promtool"); err == nil {
		return p
	}
	p, err := exec.LookPath(filepath.Join("..", "..", ".bin", "promtool"))
	if err != nil {
		return ""
	}
	return p
}

func run(t *testing.T, args ...string) string {
	t.Helper()
	tool := promtool()
	if tool == "" {
		t.Skip("THE ALERT RULES WERE NOT TESTED: promtool is missing; tools/test-deps.sh installs it (Debian package prometheus)")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, tool, args...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		t.Fatalf("promtool %s: %v\n%s", strings.Join(args, " "), err, out.String())
	}
	return out.String()
}

// Promtool accepts the alert rules, and their unit tests pass.
func TestAlertRulesPassPromtool(t *testing.T) {
	if out := run(t, "check", "rules", rulesFile); !strings.Contains(out, "SUCCESS: 25 rules found") {
		t.Errorf("check rules:\n%s", out)
	}
	for _, file := range []string{testsFile, "availability_test.yml"} {
		if out := run(t, "test", "rules", file); !strings.Contains(out, "SUCCESS") {
			t.Errorf("test rules:\n%s", out)
		}
	}
}

// The unit tests notice a threshold or a duration that is another.
func TestAlertTestsCanFail(t *testing.T) {
	testutil.Long(t)
	tool := promtool()
	if tool == "" {
		t.Skip("THE TESTS OF THE ALERT RULES WERE NOT TESTED: promtool is missing; tools/test-deps.sh installs it (Debian package prometheus)")
	}
	rules := string(mustRead(t, rulesFile))
	for _, change := range [][2]string{
		{"> 1.2 *", "> 1.25 *"},
		{"> 1.2 *", "> 1.15 *"},
		{"> 1.1 *", "> 1.25 *"},
		{"> 1.1 *", "> 1.05 *"},
		{"for: 5m", "for: 1m"},
		{"for: 5m", "for: 6m"},
		{"for: 2m", "for: 30s"},
		{"for: 2m", "for: 3m"},
		{">= 50", ">= 1"},
		{"rollbacks_total[1m]", "rollbacks_total[5m]"},
		{"for: 30s", "for: 0s"},
		{"for: 30s", "for: 2m"},
		{"> 7 * 86400", "> 8 * 86400"},
		{"> 7 * 86400", "> 6 * 86400"},
		{"> 1800", "> 1200"},
		{"> 1800", "> 2400"},
		{"< 14 * 86400", "< 13 * 86400"},
		{"max(lockcluster_legacy_unreachable)", "min(lockcluster_legacy_unreachable)"},
		{"max(lockcluster_migration_rollback_frozen)", "min(lockcluster_migration_rollback_frozen)"},
	} {
		changed := strings.Replace(rules, change[0], change[1], 1)
		if changed == rules {
			t.Errorf("the rules have no %q", change[0])
			continue
		}
		dir := t.TempDir()
		for name, content := range map[string][]byte{rulesFile: []byte(changed), testsFile: mustRead(t, testsFile)} {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		if out, err := exec.CommandContext(ctx, tool, "test", "rules", filepath.Join(dir, testsFile)).CombinedOutput(); err == nil {
			t.Errorf("with %q instead of %q the tests pass:\n%s", change[1], change[0], out)
		}
		cancel()
	}
}

// The three promised alerts are there under their names, with their
// thresholds and durations. This needs no promtool.
func TestAlertRulesFireAsDocumented(t *testing.T) {
	var f ruleFile
	if err := yaml.Unmarshal(mustRead(t, rulesFile), &f); err != nil {
		t.Fatal(err)
	}
	rules := map[string]rule{}
	for _, g := range f.Groups {
		for _, r := range g.Rules {
			rules[r.Alert] = r
		}
	}
	for name, want := range map[string]struct {
		duration string
		parts    []string
	}{
		"CompatibilityModePerformanceDegradation": {"5m", []string{
			`histogram_quantile(0.95`, `atlantis_lock_duration_seconds_bucket{mode="enhanced"}`, `> 1.2 *`, `atlantis_lock_duration_seconds_bucket{mode="legacy"}`,
		}},
		"CompatibilityModeErrorIncrease": {"2m", []string{
			`rate(atlantis_lock_errors_total{mode="enhanced"}`, `> 1.1 *`, `rate(atlantis_lock_errors_total{mode="legacy"}`,
		}},
		"MigrationRollbackTriggered": {"0s", []string{`increase(atlantis_migration_rollbacks_total[1m]) > 0`}},
	} {
		r := rules[name]
		if r.For != want.duration {
			t.Errorf("%s: for %q, want %q", name, r.For, want.duration)
		}
		rest := r.Expr
		for _, part := range want.parts {
			_, after, ok := strings.Cut(rest, part)
			if !ok {
				t.Errorf("%s lacks %q in its place: %s", name, part, r.Expr)
			}
			rest = after
		}
	}
}

// stateWithQueue is a state with a lock and a request that waits for it.
func stateWithQueue(t *testing.T) state.Reader {
	t.Helper()
	mem := state.NewMem()
	acquire := lockcluster.Acquire{Key: lockcluster.Key{Namespace: "default", Repo: "a/b", Path: ".", Workspace: "w"}, Owner: lockcluster.Owner{ID: "one"}}
	second := acquire
	second.Owner.ID = "two"
	mem.Update(1, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: 1, Term: 1, Now: time.Unix(1, 0)})
		for _, req := range []lockcluster.Request{
			lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: lockcluster.FeaturePriorities.Setting(), Value: "true"}}},
			acquire,
			lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{second}, Wait: true, Timeout: time.Hour},
		} {
			a.Do(command.Command{Request: req})
		}
		a.End()
	})
	return mem.View()
}

// Every series that a rule or its test names is one that a node exports,
// with that mode.
func TestAlertRulesUseExistingSeries(t *testing.T) {
	reg := prometheus.NewRegistry()
	rec, err := health.NewRecorder(reg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := health.NewMigrationMetrics(reg); err != nil {
		t.Fatal(err)
	}
	locks, err := health.NewLockMetrics(reg)
	if err != nil {
		t.Fatal(err)
	}
	locks.Read(stateWithQueue(t))
	log := audit.Open(t.TempDir(), false, slog.New(slog.DiscardHandler))
	defer log.Close()
	reg.MustRegister(rpc.NewCertificateExpiry(time.Now), log.Metric(), new(kept.Table).Metric())
	rec.Observe(lockcluster.SystemEnhanced, "acquire", time.Millisecond, false)
	addr := fmt.Sprintf("127.0.0.1:%d", testutil.FreePorts(t, 1)[0])
	node, err := cluster.Open(cluster.Config{
		NodeID: "n1", DataDir: t.TempDir(), RaftAddr: addr, InitialCluster: []cluster.Member{{ID: "n1", RaftAddr: addr}}, Registerer: reg,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close(t.Context())
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	exported := map[string]bool{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			mode := ""
			for _, l := range m.GetLabel() {
				if l.GetName() == "mode" {
					mode = l.GetValue()
				}
			}
			for _, suffix := range []string{"", "_bucket", "_count"} {
				exported[f.GetName()+suffix+"/"+mode] = true
			}
		}
	}
	series := regexp.MustCompile(`((?:atlantis|lockcluster)_[a-z_]+)(?:\{mode="([a-z]+)")?`)
	for _, file := range []string{rulesFile, testsFile} {
		found := series.FindAllStringSubmatch(string(mustRead(t, file)), -1)
		if len(found) < 7 {
			t.Errorf("%s names %d series", file, len(found))
		}
		for _, m := range found {
			// The agent's TestMonitoringUsesLiveMetrics finds the agents' series.
			if !exported[m[1]+"/"+m[2]] && !strings.HasPrefix(m[1], "lockcluster_agent_") {
				t.Errorf("%s names %s, which no node exports", file, m[0])
			}
		}
	}
}
