package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// shortageKept is how long a node that does not answer any more counts as full.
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
		n.logger.Error("documents are refused: the disk of the data directory is full: free space there", "free", storage.Megabytes(free))
	case now == storage.SpaceLow:
		n.logger.Warn("snapshots are taken early: the disk of the data directory has little space: free some there", "free", storage.Megabytes(free))
	default:
		n.logger.Info("the disk of the data directory has enough space again", "free", storage.Megabytes(free))
	}
}

// DiskFull returns an error that wraps [lockcluster.ErrNoSpace] while a disk has too
// little space for documents, else nil. The leader covers the disks of all nodes, another
// node its own.
func (n *Node) DiskFull() error {
	if full := n.fullDisks(); full != "" {
		return fmt.Errorf("%w: %s", lockcluster.ErrNoSpace, full)
	}
	return nil
}

// fullDisks names the disks with too little space for documents, with advice. It is empty
// if all have enough.
func (n *Node) fullDisks() string {
	var full []string
	if free, short := n.disk.Space(); short == storage.SpaceFull {
		full = append(full, fmt.Sprintf("%s has %s left", n.cfg.NodeID, storage.Megabytes(free)))
	}
	if n.lead.current().Self { // all nodes store the same, so a document needs space on each of them
		for id, s := range n.recent(shortageKept) {
			if s.DiskFull {
				full = append(full, fmt.Sprintf("%s has %s left", id, storage.Megabytes(s.DiskFree)))
			}
		}
	}
	if full == nil {
		return ""
	}
	slices.Sort(full)
	return strings.Join(full, ", ") + ": free space on the disk of the data directory; locks and deletes go on meanwhile"
}

// HasSpaceFor is DiskFull for a request that another system decides, and whose outcome is
// then copied into the log. Call it on the leader.
func (n *Node) HasSpaceFor(req lockcluster.Request) error {
	if !command.Grows(req) {
		return nil
	}
	return n.DiskFull()
}

const reasonEarlierVersion = "a node of the cluster runs an earlier version, or has not said which: upgrade all of them"

// refusal returns why this leader does not propose req now, and false if it may be proposed.
// Requests that only add data are refused while a disk is full; locks are small, and deletes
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
	if command.Grows(req) {
		if reason := n.fullDisks(); reason != "" {
			return outcome{status: statusNoSpace, reason: reason}, true
		}
	}
	return outcome{}, false
}
