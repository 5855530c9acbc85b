package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/history"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// chaosMode is a way in which locks are decided.
type chaosMode struct {
	name   string
	legacy string // the kind of the legacy store; empty: there is none
	enter  func(t *testing.T, r *legacyCluster)
	// indexed: all answers are the enhanced system's, with its log's index.
	indexed bool
}

var chaosModes = []chaosMode{
	{name: "enhanced", indexed: true},
	{name: "shadow", legacy: kindRedis, enter: func(t *testing.T, r *legacyCluster) { r.mode(t, "shadow") }},
	{name: "gradual", legacy: kindRedis, enter: func(t *testing.T, r *legacyCluster) { r.mode(t, "gradual", "--percentage", "50") }},
	{name: "blue-green, legacy active", legacy: kindRedis, enter: func(t *testing.T, r *legacyCluster) { r.mode(t, "blue-green") }},
	{name: "blue-green, enhanced active", legacy: kindRedis, indexed: true, enter: blueGreenEnhanced},
	{name: "gradual with BoltDB", legacy: kindBolt, enter: func(t *testing.T, r *legacyCluster) { r.mode(t, "gradual", "--percentage", "50") }},
	{name: "blue-green with BoltDB, legacy active", legacy: kindBolt, enter: func(t *testing.T, r *legacyCluster) { r.mode(t, "blue-green") }},
}

func blueGreenEnhanced(t *testing.T, r *legacyCluster) {
	r.mode(t, "blue-green")
	r.switchTo(t, "enhanced")
}

// chaos is a cluster in one mode, its clients, and what has happened to it.
type chaos struct {
	*Nodes
	legacy  *legacyCluster // nil: there is no legacy store
	net     *network       // nil: namespaces cannot be had
	rnd     *rand.Rand
	load    *Load    // clients of the gRPC server alone
	callers *callers // clients of both servers
	struck  []strike
	ended   int // nodes that ended themselves
}

// requestsPerCluster is after how many requests a long run goes on with a new cluster. Clients keep some
// of their locks, and each script reads all locks of a legacy Redis: one cluster would get ever slower.
const requestsPerCluster = 20_000

// Whatever happens to nodes and network, in every mode no lock is granted twice,
// no acknowledged one is lost, and no write outlives its client.
//
// LOCKCLUSTER_CHAOS_REQUESTS says how many requests are checked, in all modes
// together; without it one fault happens in each of two modes, others in each run.
// LOCKCLUSTER_CHAOS_MODE and LOCKCLUSTER_CHAOS_FAULT choose one of each by name.
func TestChaos(t *testing.T) {
	testutil.Long(t)
	rnd := testutil.Rand(t)
	total, modes := times(t, "LOCKCLUSTER_CHAOS_REQUESTS", 0), slices.Clone(chaosModes)
	if only := os.Getenv("LOCKCLUSTER_CHAOS_MODE"); only != "" {
		if modes = slices.DeleteFunc(modes, func(m chaosMode) bool { return m.name != only }); len(modes) == 0 {
			t.Fatalf("LOCKCLUSTER_CHAOS_MODE=%q: no mode has that name", only)
		}
	}
	if total == 0 {
		rnd.Shuffle(len(modes), func(i, j int) { modes[i], modes[j] = modes[j], modes[i] })
		modes = modes[:min(2, len(modes))]
	}
	var report chaosReport
	for _, m := range modes {
		t.Run(m.name, func(t *testing.T) {
			for left, first := (total+len(modes)-1)/len(modes), true; first || left > 0 && !t.Failed(); first = false {
				requests := min(left, requestsPerCluster)
				t.Run("cluster", func(t *testing.T) {
					done := m.run(t, rnd, requests)
					report.add(m.name, done)
					requests = done.requests
				})
				left -= requests
			}
		})
	}
	t.Log(report.String())
}

// run lets faults happen in one mode until so many requests were answered.
func (m chaosMode) run(t *testing.T, rnd *rand.Rand, requests int) (done chaosResult) {
	c := m.start(t, rnd)
	c.keepEvidence(t)
	c.load = StartLoad(t, c.Nodes, loadClients/4, rnd.Uint64())
	c.callers = startCallers(c, loadClients-loadClients/4, rnd.Uint64())
	t.Cleanup(c.callers.close)
	only := os.Getenv("LOCKCLUSTER_CHAOS_FAULT")
	possible := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
		return only != "" && f.name != only || f.cuts != nil && c.net == nil || f.legacy && m.legacy != kindRedis
	})
	if len(possible) == 0 {
		t.Fatalf("LOCKCLUSTER_CHAOS_FAULT=%q: no fault of that name is possible in mode %s here", only, m.name)
	}
	for i := 0; requests > 0 && c.answered() < requests || requests == 0 && i < 1; i++ {
		if i%len(possible) == 0 {
			rnd.Shuffle(len(possible), func(i, j int) { possible[i], possible[j] = possible[j], possible[i] })
		}
		c.strike(t, possible[i%len(possible)])
		pause(rnd)
		c.load.NextRound()
		c.callers.round.Add(1)
	}
	c.callers.close()
	c.load.Stop()
	return c.check(t, m)
}

// noCuts says once why the network is not cut.
var noCuts sync.Once

func (m chaosMode) start(t *testing.T, rnd *rand.Rand) *chaos {
	t.Helper()
	c := &chaos{rnd: rnd}
	var err error
	if c.net, err = startNetwork(t, "n1", "n2", "n3"); err != nil {
		noCuts.Do(func() {
			fmt.Fprintln(os.Stderr, "NOT RUN: cuts of the network; there are kills, pauses and transfers only:", err)
		})
		c.net = nil
	}
	if m.legacy == "" {
		c.Nodes = Setup{Nodes: 3, Place: c.net.place()}.Start(t)
		return c
	}
	c.legacy = &legacyCluster{kind: m.legacy, net: c.net}
	c.legacy.start(t, "")
	c.Nodes = c.legacy.Nodes
	m.enter(t, c.legacy)
	return c
}

// answered returns how many requests were answered so far.
func (c *chaos) answered() int {
	c.callers.mu.Lock()
	defer c.callers.mu.Unlock()
	return len(c.callers.ops) + c.load.Recorder.Len()
}

// check compares everything that was answered, and everything that is stored
// afterwards, with what can have happened.
func (c *chaos) check(t *testing.T, m chaosMode) (done chaosResult) {
	t.Helper()
	c.WaitServing(t)
	ops := c.load.Recorder.Ops()
	calls := append(c.callers.ops, history.Registers(ops)...)
	done.gaps = c.gaps(ops)
	var reads []history.RegisterOp
	if c.legacy != nil {
		c.legacy.settleMirror(t)
		enhanced := c.legacy.enhancedHolders(t)
		reads = append(reads, readBack(t, "the legacy store", c.legacy.legacyHolders(t, enhanced), calls)...)
		reads = append(reads, readBack(t, "the enhanced store", enhanced, calls)...)
	}
	for _, node := range c.All {
		reads = append(reads, readBack(t, "a listing by "+node.ID, node.holders(t), calls)...)
	}
	calls = append(calls, reads...)
	c.sameState(t)
	for i := range calls {
		if calls[i].Outcome == history.Done {
			done.requests++
		}
	}
	report := history.CheckRegisters(calls, time.Minute)
	done.undecided, done.violations = len(report.Undecided), done.violations+len(report.Violations)
	if err := report.Err(); err != nil {
		t.Errorf("%v\n(-artifacts keeps all calls)", err)
	}
	for _, v := range report.Violations {
		c.keepCalls(t, v, calls)
	}
	if m.indexed {
		done.violations += len(c.checkLog(t, ops).Violations)
	}
	done.ended = c.ended
	t.Logf("%d requests, %d faults", done.requests, len(c.struck))
	return done
}

// readBack returns what was found at the end as a read of each lock that anybody
// asked for.
func readBack(t *testing.T, where string, holders map[string]string, calls []history.RegisterOp) (reads []history.RegisterOp) {
	t.Helper()
	const afterwards = 1000 * time.Hour
	seen := map[string]bool{}
	for _, op := range calls {
		if !seen[op.Key] {
			seen[op.Key] = true
			reads = append(reads, history.RegisterOp{
				Client: where, Key: op.Key, Kind: history.RegisterGet, Outcome: history.Done,
				Invoke: afterwards, Return: afterwards + 1, Seen: holders[op.Key],
			})
		}
	}
	for key, holder := range holders {
		if !seen[key] {
			t.Errorf("%s has %s held by %s, and nobody asked for it", where, key, holder)
		}
	}
	return reads
}

// holders lists all locks through the node.
func (n *Node) holders(t *testing.T) map[string]string {
	t.Helper()
	c, err := client.New(client.Config{Endpoints: []string{n.GRPC}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	locks, _, err := c.CollectLocks(ctx, client.LockFilter{Namespace: lockcluster.DefaultNamespace})
	if err != nil {
		t.Fatalf("list through %s: %v", n.ID, err)
	}
	holders := map[string]string{}
	for _, l := range locks {
		holders[register(l.Key)] = l.Owner.String()
	}
	return holders
}

// legacyHolders reads the legacy store past the cluster. The values there name pull requests only: which other
// owner a lock has is taken from the enhanced store.
func (r *legacyCluster) legacyHolders(t *testing.T, enhanced map[string]string) map[string]string {
	t.Helper()
	holders := map[string]string{}
	for key, value := range r.readLegacy(t) {
		var v struct {
			Pull    struct{ Num int }
			Project struct{ RepoFullName string }
		}
		if err := json.Unmarshal([]byte(value), &v); err != nil {
			t.Errorf("%s: %v", key, err)
		}
		key = lockcluster.DefaultNamespace + " " + strings.TrimPrefix(key, compat.LockKeyPrefix)
		holders[key] = lockcluster.Owner{Repo: v.Project.RepoFullName, Pull: v.Pull.Num}.String()
		if v.Pull.Num == 0 && strings.HasPrefix(enhanced[key], "owner ") {
			holders[key] = enhanced[key]
		}
	}
	return holders
}

// enhancedHolders reads the replicated state past the controller.
func (r *legacyCluster) enhancedHolders(t *testing.T) map[string]string {
	t.Helper()
	holders, view := map[string]string{}, r.view(t)
	state.Keys(view, lockcluster.DefaultNamespace, lockcluster.RecordLock, "", func(key string) bool {
		holders[lockcluster.DefaultNamespace+" "+key] = state.GetLock(view, lockcluster.DefaultNamespace, key).Owner.String()
		return true
	})
	return holders
}

// keepCalls keeps all calls of a wrong history, with -artifacts.
func (c *chaos) keepCalls(t *testing.T, v history.RegisterViolation, calls []history.RegisterOp) {
	t.Helper()
	var b strings.Builder
	for _, s := range c.struck {
		fmt.Fprintf(&b, "[%s, %s] %s\n", s.began.Sub(c.callers.start), s.whole.Sub(c.callers.start), s.fault)
	}
	for _, op := range calls {
		if op.Key == v.Key {
			fmt.Fprintln(&b, op)
		}
	}
	name := strings.ReplaceAll(v.Key, "/", "_") + ".txt"
	if err := os.WriteFile(filepath.Join(t.ArtifactDir(), name), []byte(b.String()), 0o600); err != nil {
		t.Error(err)
	}
}

// keepEvidence keeps the nodes' logs and data of a failed test, with -artifacts.
func (c *chaos) keepEvidence(t *testing.T) {
	dir := t.ArtifactDir()
	t.Cleanup(func() { // before the nodes are killed and their folders removed
		if t.Failed() {
			_ = os.CopyFS(dir, os.DirFS(filepath.Dir(c.All[0].dir)))
		}
	})
}

// gaps returns, for each fault, the longest time without an acknowledged write
// from its beginning until the first write after it.
func (c *chaos) gaps(ops []history.Op) map[string][]time.Duration {
	var writes []time.Time
	for i := range ops {
		if ops[i].Outcome == history.Done && ops[i].Request != nil {
			writes = append(writes, c.load.Start.Add(ops[i].Return))
		}
	}
	for _, op := range c.callers.ops {
		if op.Outcome == history.Done && op.Kind != history.RegisterGet && op.OK {
			writes = append(writes, c.callers.start.Add(op.Return))
		}
	}
	slices.SortFunc(writes, time.Time.Compare)
	gaps := map[string][]time.Duration{}
	for _, s := range c.struck {
		longest, last := time.Duration(0), s.began
		for _, at := range writes {
			if at.Before(s.began) {
				continue
			}
			longest = max(longest, at.Sub(last))
			if last = at; at.After(s.whole) {
				break
			}
		}
		gaps[s.fault] = append(gaps[s.fault], longest)
	}
	return gaps
}

// chaosResult is what came of one mode.
type chaosResult struct {
	requests, violations, undecided, ended int
	gaps                                   map[string][]time.Duration
}

// plus returns the sum of two results.
func (a chaosResult) plus(b chaosResult) chaosResult {
	gaps := map[string][]time.Duration{}
	for _, part := range []chaosResult{a, b} {
		for fault, times := range part.gaps {
			gaps[fault] = append(gaps[fault], times...)
		}
	}
	return chaosResult{a.requests + b.requests, a.violations + b.violations, a.undecided + b.undecided, a.ended + b.ended, gaps}
}

// chaosReport is what came of all modes.
type chaosReport struct {
	modes   []string
	results map[string]chaosResult
}

func (r *chaosReport) add(mode string, res chaosResult) {
	if r.results == nil {
		r.results = map[string]chaosResult{}
	}
	before, known := r.results[mode]
	if !known {
		r.modes = append(r.modes, mode)
	}
	r.results[mode] = before.plus(res)
}

// String returns two tables: what was checked in each mode, and how long writes
// stood still for each fault.
func (r *chaosReport) String() string {
	var b strings.Builder
	b.WriteString("\n")
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "mode\trequests checked\tviolations\tlocks undecided\tnodes that ended themselves")
	var sum chaosResult
	for _, name := range r.modes {
		m := r.results[name]
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\n", name, m.requests, m.violations, m.undecided, m.ended)
		sum = sum.plus(m)
	}
	fmt.Fprintf(w, "all\t%d\t%d\t%d\t%d\n\n", sum.requests, sum.violations, sum.undecided, sum.ended)
	_ = w.Flush()
	fmt.Fprintln(w, "fault\ttimes\tlongest time without a write: p50\tmax")
	for _, f := range faults {
		if gaps := sum.gaps[f.name]; len(gaps) > 0 {
			fmt.Fprintf(w, "%s\t%d\t%s\t%s\n", f.name, len(gaps), round(Percentile(gaps, 50)), round(Percentile(gaps, 100)))
		}
	}
	_ = w.Flush()
	return b.String()
}
