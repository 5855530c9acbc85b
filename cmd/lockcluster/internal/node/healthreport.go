package node

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/kept"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/console"
)

// healthReport is the outcome of one node's checks. Nodes exchange it, so that the page
// and the status of any node cover the whole cluster.
type healthReport struct {
	Node   string        `json:"node"`
	Failed []failedCheck `json:"failed,omitempty"`
	Kept   []kept.Lock   `json:"kept,omitempty"` // the oldest, as many as the page shows
}

type failedCheck struct {
	Name    string `json:"name"`
	Problem string `json:"problem"`
}

// healthField is the field of a node's status that holds its report. Earlier releases ignore it and send none.
const healthField = "health"

func (r *runner) report(ctx context.Context) healthReport {
	locks := r.health.kept.List()
	report := healthReport{Node: r.settings.NodeID, Kept: locks[:min(len(locks), console.LocksMax)]}
	for _, c := range r.checks() {
		// The status shows a missing leader in a field of its own.
		if err := c.Run(ctx); err != nil && err != lockcluster.ErrNoLeader { //nolint:errorlint // a wrapped one adds the reason
			report.Failed = append(report.Failed, failedCheck{c.Name, err.Error()})
		}
	}
	return report
}

// reportingPeer adds the health report to the status that a node gives to other nodes.
type reportingPeer struct {
	rpc.Peer
	runner *runner
}

// ServeNodeStatus implements [rpc.Peer].
func (p reportingPeer) ServeNodeStatus(ctx context.Context) ([]byte, error) {
	status, err := p.Peer.ServeNodeStatus(ctx)
	if err != nil {
		return nil, err
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(status, &fields); err != nil {
		return nil, fmt.Errorf("read node status: %w", err)
	}
	if fields[healthField], err = json.Marshal(p.runner.report(ctx)); err != nil {
		return nil, fmt.Errorf("encode health report: %w", err)
	}
	return json.Marshal(fields)
}

// reports returns this node's report first and, unless local is set, those of the reachable members.
func (r *runner) reports(ctx context.Context, s *lockcluster.ClusterStatus, local bool) []healthReport {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	others := make([]healthReport, len(s.Members))
	var wg sync.WaitGroup
	for i, m := range s.Members {
		if !local && m.Reachable && m.ID != s.NodeID {
			wg.Go(func() { others[i] = r.askReport(ctx, m) })
		}
	}
	wg.Wait()
	return append([]healthReport{r.report(ctx)}, slices.DeleteFunc(others, func(h healthReport) bool { return h.Node == "" })...)
}

// askReport returns the report of a member, the zero value if its release sends none.
func (r *runner) askReport(ctx context.Context, m lockcluster.MemberStatus) healthReport {
	var status struct {
		Health healthReport `json:"health"` // healthField
	}
	b, err := r.peers.NodeStatus(ctx, m.GRPCAddr)
	if err == nil {
		err = json.Unmarshal(b, &status)
	}
	if err != nil {
		return healthReport{Node: m.ID, Failed: []failedCheck{{Problem: "its health checks could not be read"}}}
	}
	return status.Health
}

// healthNotes returns each problem in reports once, with the nodes that have it unless all do.
func (r *runner) healthNotes(ctx context.Context, reports []healthReport) (notes []string) {
	seesLegacy := maySee(ctx)(r.migration.controller.Migration().Namespace)
	nodes := map[string][]string{}
	for _, report := range reports {
		for _, c := range report.Failed {
			switch {
			case c.Name == checkDisk && r.raft != nil, c.Name == checkSecurity: // the status has these for each member
			case (c.Name == checkLegacy || c.Name == checkRollback) && !seesLegacy:
			default:
				if nodes[c.Problem] == nil {
					notes = append(notes, c.Problem)
				}
				nodes[c.Problem] = append(nodes[c.Problem], report.Node)
			}
		}
	}
	for i, note := range notes {
		if len(nodes[note]) < len(reports) {
			notes[i] = fmt.Sprintf("node %s: %s", strings.Join(nodes[note], ", "), note)
		}
	}
	return notes
}
