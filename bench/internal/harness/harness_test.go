package harness

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/bench/internal/system"
)

// Quantiles are values that were measured, by the nearest rank.
func TestQuantile(t *testing.T) {
	var hundred []float64
	for i := range 100 {
		hundred = append(hundred, float64(i+1))
	}
	for q, want := range map[float64]float64{0.5: 50, 0.99: 99, 1: 100} {
		if got := quantile(hundred, q); got != want {
			t.Errorf("quantile %g: %g, want %g", q, got, want)
		}
	}
	if got := quantile([]float64{7}, 0.99); got != 7 {
		t.Errorf("quantile of one value: %g", got)
	}
	if got := quantile[float64](nil, 0.5); got != 0 {
		t.Errorf("quantile of none: %g", got)
	}
}

// The ratio is the median of the rounds' ratios, not the ratio of medians.
func TestRatioIsTakenWithinARound(t *testing.T) {
	r := &Result{Systems: []SystemInfo{{Name: Reference}, {Name: "lockcluster-grpc"}}}
	for i, v := range [][2]float64{{100, 300}, {200, 400}, {1000, 1100}} {
		r.Cells = append(r.Cells,
			Cell{Workload: "pairs-64", System: Reference, Round: i + 1, PerSecond: v[0], P50: 1},
			Cell{Workload: "pairs-64", System: "lockcluster-grpc", Round: i + 1, PerSecond: v[1], P50: 1})
	}
	r.Summarize([]Workload{{Pairs, 64}})
	if got := r.Rows[1].Throughput; got == nil || got.Median != 2 || got.Min != 1.1 || got.Max != 3 {
		t.Errorf("ratio %+v, want 2 [1.1-3]", got)
	}
	if len(r.Targets) != 1 || !r.Targets[0].Pass {
		t.Errorf("targets %+v, want one pass", r.Targets)
	}
}

// Another version, and a secured cluster, are compared with the same system on the plain one.
func TestVariantsAreComparedWithThePlainOne(t *testing.T) {
	r := &Result{}
	for name, perSecond := range map[string]float64{Reference: 1, "lockcluster-grpc": 100, "lockcluster-redis": 50, "next-grpc": 90, "secured-redis": 45} {
		r.Systems = append(r.Systems, SystemInfo{Name: name})
		r.Cells = append(r.Cells, Cell{Workload: "pairs-16", System: name, Round: 1, PerSecond: perSecond, P50: 1})
	}
	r.Summarize([]Workload{{Pairs, 16}})
	for _, row := range r.Rows {
		if want := map[string]float64{"next-grpc": 0.9, "secured-redis": 0.9}[row.System]; want > 0 && row.Throughput.Median != want {
			t.Errorf("%s: ratio %v to %s, want %v", row.System, row.Throughput.Median, row.Reference, want)
		}
	}
	if slices.ContainsFunc(r.Targets, func(v TargetResult) bool { return v.To != Reference }) {
		t.Errorf("targets %+v, want only comparisons with etcd", r.Targets)
	}
}

// The only pass mark is to be ahead of etcd, by any margin and in every workload.
// Systems that are not ours, or did not run beside etcd, are not checked.
func TestEvaluate(t *testing.T) {
	more, same, less := &Spread{Median: 1.01}, &Spread{Median: 1}, &Spread{Median: 0.99}
	vs := evaluate([]Row{
		{Workload: "pairs-256", System: "lockcluster-stream", Throughput: more, Latency: more},
		{Workload: "pairs-3", System: "lockcluster-grpc", Throughput: same, Latency: less},
		{Workload: "read-1", System: "lockcluster-redis", Throughput: less, Latency: less},
		{Workload: "list-1", System: "lockcluster-grpc", Throughput: more, Latency: more},
		{Workload: "handoff-16", System: "lockcluster-stream", Throughput: less, Latency: less},
		{Workload: "list-1", System: "redis", Throughput: less, Latency: more},
		{Workload: "pairs-1", System: "lockcluster-grpc"},
	})
	var got []string
	for _, v := range vs {
		got = append(got, v.Workload+map[bool]string{true: " pass", false: " fail"}[v.Pass])
	}
	want := "pairs-256 pass, pairs-3 fail, read-1 fail, list-1 fail, handoff-16 pass"
	if strings.Join(got, ", ") != want {
		t.Errorf("got %v\nwant %s", got, want)
	}
}

// Workloads that cannot be meant are refused with what is right.
func TestParseWorkloads(t *testing.T) {
	if ws, err := ParseWorkloads(DefaultWorkloads); err != nil || len(ws) != 7 {
		t.Errorf("defaults: %v, %v", ws, err)
	}
	for _, bad := range []string{"", "pairs", "pairs-0", "pairs-x", "writes-4", "read-99999"} {
		if _, err := ParseWorkloads(bad); err == nil || !strings.Contains(err.Error(), "pairs-N") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// A whole run over the bbolt file gives every cell, in turn, and a table and
// JSON of them; nothing is checked without the reference. The cells are long, so
// that one stall of the disk does not leave one empty.
func TestRunMeasuresEveryCell(t *testing.T) {
	ws := []Workload{{Pairs, 2}, {Reads, 2}, {Lists, 1}}
	res, err := Run(t.Context(), Plan{
		Systems: []system.System{system.NewBolt()}, Workloads: ws, Rounds: 2, Cell: 2 * time.Second, Dir: t.TempDir(), Progress: io.Discard,
	})
	if err != nil {
		t.Fatal(err)
	}
	res.Summarize(ws)
	if len(res.Cells) != 6 || len(res.Rows) != 3 || len(res.Targets) != 0 || res.Errors() != 0 {
		t.Errorf("%d cells, %d rows, %d targets, %d errors", len(res.Cells), len(res.Rows), len(res.Targets), res.Errors())
	}
	var table, js bytes.Buffer
	if err := errors.Join(res.WriteTable(&table, ws), res.WriteJSON(&js)); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(table.String(), "No target was compared") || !strings.Contains(js.String(), `"per_second"`) {
		t.Errorf("table:\n%s", &table)
	}
}

// A run whose context ends stops its systems and says why.
func TestRunStopsWhenCancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	b := system.NewBolt()
	_, err := Run(ctx, Plan{
		Systems: []system.System{b}, Workloads: []Workload{{Pairs, 1}}, Rounds: 1, Cell: time.Hour, Dir: t.TempDir(),
		Progress: writerFunc(func(p []byte) (int, error) {
			if bytes.HasPrefix(p, []byte("starting")) {
				time.AfterFunc(300*time.Millisecond, cancel)
			}
			return len(p), nil
		}),
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Run: %v, want that it was cancelled", err)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
