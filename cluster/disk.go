package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// shortageKept is how long the last report of its disk counts for a node that does not answer any more.
const shortageKept = 30 * time.Second

// diskTick is how often the log's size and the free space are looked at.
const diskTick = 100 * time.Millisecond

// watchDisk limits the log, and watches the space, until the node closes.
func (n *Node) watchDisk() {
	tick := time.NewTicker(min(diskTick, n.cfg.SnapshotInterval))
	defer tick.Stop()
	limit := n.disk.LimitLog(storage.Limits{Entries: n.cfg.SnapshotThreshold, Interval: n.cfg.SnapshotInterval, Bytes: n.cfg.SnapshotBytes})
	for {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		n.measureSpace()
		if applied, _ := n.machine.position(); limit.Due(applied) {
			n.wg.Go(func() {
				if err := limit.Snapshot(func() error { return n.raft.Snapshot().Error() }); err != nil {
					n.logger.Warn("snapshot was not taken", "err", err)
				}
			})
		}
	}
}

// measureSpace measures the space, and logs when it has become short, or is not any
// more.
func (n *Node) measureSpace() {
	_, before := n.disk.Space()
	n.disk.MeasureSpace()
	free, now := n.disk.Space()
	n.metrics.diskFree.Set(float64(free))
	n.metrics.diskShortage.Set(float64(now))
	switch {
	case now == before:
	case now == storage.SpaceFull:
		n.logger.Error("the disk of the data directory is full: free space there: documents are refused unless a majority has space", "free", storage.Megabytes(free))
	case now == storage.SpaceLow:
		n.logger.Warn("snapshots are taken early: the disk of the data directory has little space: free some there", "free", storage.Megabytes(free))
	default:
		n.logger.Info("the disk of the data directory has enough space again", "free", storage.Megabytes(free))
	}
}

// DiskFull returns an error that wraps [lockcluster.ErrNoSpace] while a disk has too
// little space for documents, else nil. The leader covers the disks of all nodes, another
// node its own. It is a warning: [Node.HasSpaceFor] says whether documents are refused.
func (n *Node) DiskFull() error { return noSpace(fullDisks(n.disks())) }

// HasSpaceFor returns an error that wraps [lockcluster.ErrNoSpace] if req would be refused for lack of space. It is
// for a request that another system decides, and whose outcome is then copied into the log. Call it on the leader.
func (n *Node) HasSpaceFor(req lockcluster.Request) error { return noSpace(n.spaceRefusal(req)) }

func noSpace(reason string) error {
	if reason == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", lockcluster.ErrNoSpace, reason)
}

// disks returns the state of this node's disk by its id, and on the leader those that the others have reported.
func (n *Node) disks() map[string]NodeStatus {
	disks := map[string]NodeStatus{}
	if n.lead.current().Self {
		disks = n.recent(shortageKept)
	}
	free, short := n.disk.Space()
	disks[n.cfg.NodeID] = NodeStatus{DiskFree: free, DiskFull: short == storage.SpaceFull}
	return disks
}

// fullDisks names the disks with too little space for documents, with advice. It is empty
// if all have enough.
func fullDisks(disks map[string]NodeStatus) string {
	var full []string
	for id, s := range disks {
		if s.DiskFull {
			full = append(full, fmt.Sprintf("%s has %s left", id, storage.Megabytes(s.DiskFree)))
		}
	}
	if full == nil {
		return ""
	}
	slices.Sort(full)
	return strings.Join(full, ", ") + ": free space on the disk of the data directory; locks and deletes go on meanwhile"
}

// spaceRefusal returns why there is no space for req, or "".
func (n *Node) spaceRefusal(req lockcluster.Request) string {
	if !command.Grows(req) {
		return ""
	}
	disks := n.disks()
	if full := fullDisks(disks); full != "" && quorumNeedsFullDisk(n.servers(), disks) {
		return full
	}
	return ""
}

// quorumNeedsFullDisk reports whether a voter is full, and those known to have space are no majority. Documents can
// use up a full node's reserve, which halts it. That must not cost the quorum.
func quorumNeedsFullDisk(servers []raft.Server, disks map[string]NodeStatus) bool {
	var voters, full, roomy int
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if disk, known := disks[string(s.ID)]; disk.DiskFull {
			full++
		} else if known {
			roomy++
		}
	}
	return full > 0 && roomy <= voters/2
}

const reasonEarlierVersion = "a node of the cluster runs an earlier version, or has not said which: upgrade all of them"

// refusal returns why this leader does not propose req now, and false if it may be proposed.
// Requests that only add data are refused while the quorum needs a full disk; locks are small, and deletes
// free space. A node of an earlier build would halt at a request that it does not know.
func (n *Node) refusal(req lockcluster.Request) (outcome, bool) {
	if level := command.LevelOf(req); level > command.LevelFirst {
		unregistered := uint64(command.LevelFirst)
		if _, ok := req.(lockcluster.SetConfig); ok {
			unregistered = command.LevelMax // a new cluster is configured before all of its nodes have started
		}
		if level > n.lowestLevel(unregistered) {
			return outcome{status: statusNotProposed, reason: reasonEarlierVersion}, true
		}
	}
	if reason := n.spaceRefusal(req); reason != "" {
		return outcome{status: statusNoSpace, reason: reason}, true
	}
	return outcome{}, false
}
