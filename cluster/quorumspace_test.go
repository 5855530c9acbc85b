package cluster

import (
	"strconv"
	"testing"

	"github.com/hashicorp/raft"
)

// Documents are refused only if a full node's halt could cost the quorum.
func TestQuorumNeedsFullDisk(t *testing.T) {
	// Voters: R has room, F is full, ? is silent. Non-voters: r and f.
	for nodes, want := range map[string]bool{
		"R": false, "FRR": false, "FFRRR": false, "F?RRR": false, "Rff": false, "R??f": false,
		"F": true, "FR": true, "FFR": true, "F?R": true, "FFRR": true, "FFRrr": true,
	} {
		var servers []raft.Server
		disks := map[string]NodeStatus{}
		for i, kind := range nodes {
			id := strconv.Itoa(i)
			servers = append(servers, raft.Server{ID: raft.ServerID(id)})
			if kind == 'r' || kind == 'f' {
				servers[i].Suffrage = raft.Nonvoter
			}
			if kind != '?' {
				disks[id] = NodeStatus{DiskFull: kind == 'F' || kind == 'f'}
			}
		}
		if got := quorumNeedsFullDisk(servers, disks); got != want {
			t.Errorf("%s: got %t, want %t", nodes, got, want)
		}
	}
}
