package harness

import (
	"strings"

	"github.com/lockcluster/lockcluster/bench/internal/system"
)

// oursPrefix begins the names of the systems that targets are set for.
const oursPrefix = system.OursPrefix + "-"

// TargetResult is what became of one target.
type TargetResult struct {
	Workload string  `json:"workload"`
	System   string  `json:"system"`
	To       string  `json:"to"` // what the ratio is to
	What     string  `json:"what"`
	Ratio    Spread  `json:"ratio"`
	Limit    float64 `json:"limit"`
	AtMost   bool    `json:"at_most"`
	Pass     bool    `json:"pass"`
}

// evaluate applies the one pass mark: each of our systems is ahead of etcd by the
// median ratio. Rows that were not measured beside etcd are not checked.
func evaluate(rows []Row) []TargetResult {
	var vs []TargetResult
	for _, r := range rows {
		if !strings.HasPrefix(r.System, oursPrefix) || r.Throughput == nil {
			continue
		}
		v := TargetResult{Workload: r.Workload, System: r.System, To: r.Reference, Limit: 1}
		switch kind, _, _ := strings.Cut(r.Workload, "-"); Kind(kind) {
		case Lists, HandOffs:
			v.What, v.Ratio, v.AtMost, v.Pass = "p50", *r.Latency, true, r.Latency.Median < v.Limit
		default:
			v.What, v.Ratio, v.Pass = "per second", *r.Throughput, r.Throughput.Median > v.Limit
		}
		vs = append(vs, v)
	}
	return vs
}
