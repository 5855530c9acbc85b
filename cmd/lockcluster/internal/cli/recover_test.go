package cli

import (
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/cluster"
)

// A node goes on alone only if no other member runs: two of five that are left are told which
// one has the more complete log, and a majority needs no recovery at all.
func TestNodeGoesOnAloneOnlyIfTheOthersAreStopped(t *testing.T) {
	r := &cluster.Recovery{NodeID: "n1", LastIndex: 100, LastTerm: 3}
	for _, id := range []string{"n1", "n2", "n3", "n4", "n5"} {
		r.Members = append(r.Members, cluster.RecoveryMember{ID: id, Voter: true})
	}
	for _, c := range []struct {
		running []cluster.NodeStatus
		want    string
	}{
		{[]cluster.NodeStatus{{ID: "n2", LastIndex: 1}, {ID: "n3", LastIndex: 1}}, "n2 runs and has no data: stop it first"},
		{[]cluster.NodeStatus{{ID: "n2", LastIndex: 100, Leader: "n3"}}, "follows the leader n3"},
		{[]cluster.NodeStatus{{ID: "n2", LastIndex: 100}, {ID: "n3", LastIndex: 100}}, "that is a majority"},
		{[]cluster.NodeStatus{{ID: "n2", LastTerm: 4, LastIndex: 90}}, "goes further than this node's (index 90 of term 4)"},
		{[]cluster.NodeStatus{{ID: "n2", LastTerm: 3, LastIndex: 101}}, "goes further"},
		{[]cluster.NodeStatus{{ID: "n2", LastTerm: 3, LastIndex: 100}}, "stop it first"},
		{[]cluster.NodeStatus{{ID: "n2", LastIndex: 100, ClusterID: "recovered", Leader: "n2"}}, "two clusters would grant the same locks"},
	} {
		if err := besideRunning(r, c.running); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.running, err, c.want)
		}
	}
	if err := besideRunning(r, nil); err != nil {
		t.Errorf("no other runs: %v", err)
	}
}

// The only voter cannot know whom the log entries that it has lost have added. That is a
// warning, which --yes does not pass.
func TestLostEntriesMayHaveAddedNodes(t *testing.T) {
	for _, lost := range []bool{false, true} {
		r := &cluster.Recovery{NodeID: "n1", Alone: true, MembersUnknown: lost, Members: []cluster.RecoveryMember{{ID: "n1", Voter: true}}}
		unknown, err := checkOthersStopped(t.Context(), r, "")
		if err != nil || strings.Contains(strings.Join(unknown, " "), "may have added nodes") != lost {
			t.Errorf("lost entries: %t; got %q, %v", lost, unknown, err)
		}
	}
}
