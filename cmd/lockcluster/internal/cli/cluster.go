package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/node"
)

func (a *app) clusterCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:   "cluster",
		Short: "Inspect and manage the cluster",
	}, a.clusterStatusCommand(), a.clusterMembersCommand(), a.clusterAddCommand(), a.clusterRemoveCommand(),
		a.clusterTransferCommand(), a.clusterRecoverCommand(), a.clusterSwitchCommand(), a.clusterModeCommand(), a.clusterFeatureCommand(), a.snapshotCommand())
}

func (a *app) clusterStatusCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:        "status",
		SuggestFor: []string{"health"},
		Short:      "Show the leader and the health of every node",
		Long: `status shows the leader's view of all nodes. If there is no leader or it does not
respond, it shows another node's view and says so. Without a leader the exit code is 1.`,
		Args: args(0, 0),
	}, func(ctx context.Context, c *connection, _ []string) error {
		s, err := c.status(ctx)
		if err != nil {
			return err
		}
		if err := a.print(s, func(w io.Writer) { statusTable(w, s) }); err != nil {
			return err
		}
		isOtherKey := func(m lockcluster.MemberStatus) bool { return m.Problem == lockcluster.ProblemOtherKey }
		switch {
		case s.Leader != "" && !s.FromLeader && s.LeaderGRPCAddr == "":
			return fmt.Errorf("%s leads, but %s does not know its address yet, nor what it has: repeat the command", visible(s.Leader), visible(s.NodeID))
		case s.Leader != "":
			return nil
		case slices.ContainsFunc(s.Members, isOtherKey):
			return errors.New("there is no leader: some nodes have no cluster key in common; start every node with the same one (--cluster-key-file); 'lockcluster tls check' shows which keys they use")
		case s.CommitIndex == 0 && len(s.Notes) > 0: // they say for whom a new cluster waits
			return errors.New("there is no leader yet")
		case len(s.Members) == 0:
			return errors.New("there is no leader, and this node's log is empty: start the other nodes, or ask one of them with --endpoints")
		case len(s.Members) == 1 && len(s.Notes) > 0:
			return errors.New("no lock can be taken now, for the reason above")
		}
		return errors.New("there is no leader: too few voters reach each other; start those that do not answer (if their addresses have changed: lockcluster cluster recover --help)")
	})
}

// statusView is the cluster's status with whose view it is; the JSON names are
// a contract.
type statusView struct {
	lockcluster.ClusterStatus
	FromLeader bool   `json:"from_leader"`
	Note       string `json:"note,omitempty"`    // why it may not be what the cluster has
	Warning    string `json:"warning,omitempty"` // what is wrong with the endpoints
}

// status asks the leader how the cluster is, another node if there is none.
// Endpoints of another cluster are told.
func (c *connection) status(ctx context.Context) (statusView, error) {
	s, err := c.LeaderStatus(ctx)
	v := statusView{ClusterStatus: s, FromLeader: s.Leader != "" && s.NodeID == s.Leader}
	if err != nil {
		return v, err
	}
	v.Note = viewNote(v)
	if others := c.OtherClusters(ctx, s.ClusterID); len(others) > 0 {
		v.Warning = fmt.Sprintf("another cluster answers at %s than the one shown, and commands may go to either: "+
			"name the nodes of one with --endpoints (LOCKCLUSTER_ENDPOINTS)", strings.Join(others, " and "))
	}
	return v, nil
}

// viewNote says whose view v is, if it is not the leader's.
func viewNote(v statusView) string {
	switch {
	case v.FromLeader:
		return ""
	case v.Leader == "":
		return fmt.Sprintf("as seen by %s, which has no leader", v.NodeID)
	case v.LeaderGRPCAddr == "":
		return fmt.Sprintf("as seen by %s, which may be catching up: it does not know the address of the leader %s yet", v.NodeID, v.Leader)
	}
	return fmt.Sprintf("as seen by %s, which may be catching up: the leader %s does not answer this command at %s", v.NodeID, v.Leader, v.LeaderGRPCAddr)
}

// statusTable writes the cluster's status for a person.
func statusTable(w io.Writer, s statusView) {
	leader := s.Leader
	if leader == "" {
		leader = "none"
	}
	say(w, "leader %s · term %d · commit index %d · mode %s · active system %s · epoch %d\n",
		visible(leader), s.Term, s.CommitIndex, visible(s.Mode), visible(activeText(s.Mode, s.ActiveSystem)), s.Epoch)
	where := ""
	if len(s.Namespaces) > 1 {
		where = fmt.Sprintf(" in %d namespaces: %s", len(s.Namespaces), visible(strings.Join(s.Namespaces, ", ")))
	}
	if (s.Leader == "" || len(s.Members) == 0) && s.Locks+s.CommandLocks+s.Documents == 0 { // after a start it has applied nothing
		say(w, "the number of locks is not known until a leader reaches this node\n")
	} else {
		say(w, "%s%s\n", counts(s.Locks, s.CommandLocks, s.Documents, " · ", " · "), where)
	}
	for _, text := range append([]string{s.Note, s.Warning}, s.Notes...) {
		if text != "" {
			say(w, "%s\n", visible(text))
		}
	}
	say(w, "\n")
	t := newTable(w, "NODE", "ROLE", "SUFFRAGE", "REACHABLE", "APPLIED", "STATE HASH", "RAFT")
	for _, m := range s.Members {
		reachable := "yes"
		if !m.Reachable {
			reachable = "no"
		}
		if m.Problem != "" {
			reachable += ": " + m.Problem
		}
		applied := ""
		if m.Reachable {
			applied = fmt.Sprint(m.AppliedIndex)
		}
		t.row(m.ID, m.Role, m.Suffrage, reachable, applied, m.StateHash[:min(12, len(m.StateHash))], m.Address)
	}
	t.flush()
}

// counts names how many there are of each.
func counts(locks, commandLocks, documents uint64, comma, and string) string {
	return number(locks, "lock") + comma + number(commandLocks, "command lock") + and + number(documents, "document")
}

// number puts a number before its noun.
func number[N int | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func (a *app) clusterMembersCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:        "members",
		SuggestFor: []string{"nodes"},
		Short:      "List the nodes with all their addresses",
		Args:       args(0, 0),
	}, func(ctx context.Context, c *connection, _ []string) error {
		s, err := c.LeaderStatus(ctx)
		if err != nil {
			return err
		}
		return a.print(s.Members, func(w io.Writer) {
			t := newTable(w, "NODE", "ROLE", "SUFFRAGE", "RAFT", "GRPC", "HTTP", "REDIS", "VERSION")
			for _, m := range s.Members {
				t.row(m.ID, m.Role, m.Suffrage, m.Address, m.GRPCAddr, m.HTTPAddr, m.RESPAddr, m.Version)
			}
			t.flush()
		})
	})
}

func (a *app) clusterAddCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "add ID HOST:PORT",
		Short: "Add a node, or change a node's address",
		Long: `add adds a node by its ID and Raft address. It joins as a non-voter and is promoted
when it has caught up. "lockcluster server --join" with a new data directory does
the same, and needs no add.

With the ID of an existing member, add changes its Raft address. First start the node
at the new address, with its data directory and without --initial-cluster.`,
		Example: "  lockcluster cluster add n4 10.0.0.4:7000",
		Args:    args(2, 2),
	}, func(ctx context.Context, c *connection, words []string) error {
		if err := node.CheckMember(words[0], words[1]); err != nil {
			return usagef("%w", err)
		}
		text := "added %s as a non-voter; it becomes a voter when it has caught up\n"
		if s, err := c.LeaderStatus(ctx); err != nil {
			return err
		} else if slices.ContainsFunc(s.Members, func(m lockcluster.MemberStatus) bool { return m.ID == words[0] }) {
			text = "changed the address of %s\n"
		}
		index, err := c.AddMember(ctx, words[0], words[1])
		if err != nil {
			return err
		}
		return a.printText(map[string]any{"id": words[0], "address": words[1], "index": index}, text, visible(words[0]))
	})
}

func (a *app) clusterRemoveCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "remove ID",
		Short: "Remove a node permanently",
		Long: `remove removes a node from the cluster. Its process exits a few seconds later, and
its ID cannot be reused. It is refused if the remaining nodes would lose quorum.`,
		Example: "  lockcluster cluster remove n4",
		Args:    args(1, 1),
	}, func(ctx context.Context, c *connection, words []string) error {
		if words[0] == "" {
			return usagef("ID is empty: which node?")
		}
		index, err := c.RemoveMember(ctx, words[0])
		if err != nil {
			return err
		}
		return a.printText(map[string]any{"id": words[0], "index": index}, "removed %s\n", visible(words[0]))
	})
}

func (a *app) clusterTransferCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "transfer-leader [ID]",
		Short: "Transfer leadership to another voter",
		Long: `transfer-leader transfers leadership to the given voter, or to the most up-to-date
one, and returns when that node leads.`,
		Example: "  lockcluster cluster transfer-leader n2",
		Args:    args(0, 1),
	}, func(ctx context.Context, c *connection, words []string) error {
		to := ""
		if len(words) > 0 {
			to = words[0]
		}
		leader, err := c.TransferLeader(ctx, to)
		if err != nil {
			return err
		}
		return a.printText(map[string]any{"leader": leader}, "%s leads now\n", visible(leader))
	})
}
