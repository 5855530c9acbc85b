package controller

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/health"
	pb "github.com/lockcluster/lockcluster/migration/controller/controllerpb"
)

// reportEvery is how late the leader may learn what another node has served.
const reportEvery = time.Second

// report sends this node's figures to the leader, which checks the health of both
// systems for the whole cluster.
func (c *Controller) report() {
	var recent recentFigures
	for c.sleep(c.ctx, reportEvery) {
		behind := 0 // only the leader copies
		if t := c.currentTerm(); t != nil {
			behind, _ = t.behind()
		}
		c.cfg.Metrics.MirrorPending(behind)
		if c.cfg.Recorder != nil {
			// The figures at the start of the window come first, so that a leader that is
			// new, or was unreachable, learns of the operations that it has missed.
			now, m, window := c.cfg.Recorder.Figures(), c.Migration(), health.DefaultWindow
			if c.cfg.Window != nil {
				window = c.cfg.Window()
			}
			c.reportFigures(recent.add(now, describe(&m), window), now)
		}
	}
}

// recentFigures are this node's figures within the window, oldest first.
type recentFigures struct {
	state string // of the migration
	list  []datedFigures
}

type datedFigures struct {
	health.Figures
	at time.Time
}

// add adds the present figures and returns those at the start of the window. A change
// of the migration state starts a new window: earlier failures belong to another incident.
func (r *recentFigures) add(now health.Figures, state string, window time.Duration) health.Figures {
	if state != r.state {
		r.state, r.list = state, nil
	}
	r.list = append(r.list, datedFigures{now, time.Now()})
	for len(r.list) > 1 && time.Since(r.list[1].at) > window {
		r.list = r.list[1:]
	}
	return r.list[0].Figures
}

func (c *Controller) reportFigures(reports ...health.Figures) {
	ctx, cancel := context.WithTimeout(c.ctx, reportEvery)
	defer cancel()
	leader, addr := c.node.Leader()
	for _, figures := range reports {
		switch {
		case leader == c.cfg.NodeID:
			c.cfg.Collector.Collect(c.cfg.NodeID, figures)
		case addr != "":
			if _, err := c.at(addr).Observe(ctx, figuresToPB(c.cfg.NodeID, figures)); err != nil {
				return // the next reports have everything too
			}
		}
	}
}

func figuresToPB(node string, f health.Figures) *pb.ObserveRequest {
	out := &pb.ObserveRequest{Node: node, Start: timestamppb.New(f.Start), Systems: map[uint32]*pb.SystemFigures{}}
	for s, one := range f.Systems {
		figures := &pb.SystemFigures{Operations: map[string]*pb.OperationTotals{}, Errors: one.Errors, Micros: one.Micros, Durations: one.Durations}
		for op, n := range one.Operations {
			figures.Operations[op] = &pb.OperationTotals{Count: n.Count, Errors: n.Errors}
		}
		out.Systems[uint32(s)] = figures
	}
	return out
}

func figuresFromPB(r *pb.ObserveRequest) health.Figures {
	f := health.Figures{Start: r.GetStart().AsTime(), Systems: map[lockcluster.System]health.SystemFigures{}}
	for s, one := range r.GetSystems() {
		figures := health.SystemFigures{Operations: map[string]health.OperationTotals{}, Errors: one.GetErrors(), Micros: one.GetMicros(), Durations: one.GetDurations()}
		for op, n := range one.GetOperations() {
			figures.Operations[op] = health.OperationTotals{Count: n.GetCount(), Errors: n.GetErrors()}
		}
		f.Systems[lockcluster.System(s)] = figures // an unknown system is left out
	}
	return f
}
