package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/client"
)

func (a *app) clusterRecoverCommand() *cobra.Command {
	var dataDir, keyFile string
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover --data-dir DIR ID=HOST:PORT,...",
		Short: "Recover from lost quorum or changed addresses",
		Long: `recover restores quorum after the nodes changed addresses, or a majority was lost
permanently. It works offline, on the data directory of one stopped node. List the
nodes whose data directories survive, with their current Raft addresses.

If they are a majority of the voters, only the addresses change and nothing is lost.
Run it on each of these nodes, then start them.

Otherwise list this node only. It becomes a new cluster with its own data, and all
others join as new nodes. Changes that it did not receive are lost: recover lists the
last changes that it cannot confirm, and asks first. New fencing tokens are greater
than all earlier ones. This also repairs a single-node cluster that has lost the end
of its log, or its vote.

The runbooks are in docs/operations/recovery.md.`,
		Example: `  lockcluster cluster recover --data-dir /var/lib/lockcluster n1=10.1.0.1:7000,n2=10.1.0.2:7000,n3=10.1.0.3:7000
  lockcluster cluster recover --data-dir /var/lib/lockcluster n1=10.0.0.1:7000`,
		Args: args(1, 1),
		RunE: func(cmd *cobra.Command, words []string) error {
			if dataDir == "" {
				return usagef("--data-dir is missing: name the data directory of the stopped node")
			}
			left, err := cluster.ParseInitialCluster(words[0])
			if err != nil {
				return usagef("%s", strings.TrimPrefix(err.Error(), "initial cluster: "))
			}
			ctx, stop := interruptible(cmd.Context())
			defer stop()
			return a.recover(ctx, dataDir, a.keyFile(keyFile), left, yes)
		},
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "data `directory` of this node, which must be stopped")
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation; refused if another node of the cluster may still be running")
	addKeyFlag(cmd.Flags(), &keyFile)
	return cmd
}

// recoverView is what recover answers; the JSON names are a contract.
type recoverView struct {
	*cluster.Recovery
	// Unconfirmed are the last changes, in force now, that perhaps nobody was told of.
	Unconfirmed []unconfirmedView `json:"unconfirmed"`
	Epoch       uint64            `json:"epoch"`
	OldData     string            `json:"old_data,omitempty"`
}

type unconfirmedView struct {
	Index     uint64 `json:"index"`
	Namespace string `json:"namespace"`
	Key       string `json:"key"`
	Now       string `json:"now"`
}

func recoverViewOf(r *cluster.Recovery) recoverView {
	v := recoverView{Recovery: r, Unconfirmed: []unconfirmedView{}}
	for _, c := range r.Unconfirmed {
		v.Unconfirmed = append(v.Unconfirmed, unconfirmedView{c.Index, c.Namespace, c.Key, changedTo(r, c)})
	}
	return v
}

// changedTo says what a changed record is now, without its value.
func changedTo(r *cluster.Recovery, c cluster.UnconfirmedChange) string {
	switch c.Kind {
	case lockcluster.RecordCommand:
		return "command lock, set or removed"
	case lockcluster.RecordDocument:
		return "document, stored or deleted"
	}
	if l := r.Lock(c); l != nil {
		return "held by " + l.Owner.String()
	}
	return "free"
}

func (a *app) recover(ctx context.Context, dataDir, keyFile string, left []cluster.Member, yes bool) error {
	r, err := cluster.OpenRecovery(dataDir, left)
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	defer r.Close()
	advice := adviceYes
	if r.Alone {
		unknown, err := checkOthersStopped(ctx, r, keyFile)
		if err != nil {
			return fmt.Errorf("recover: refused: %w", err)
		}
		if len(unknown) > 0 {
			advice = "if you are sure that no other node of this cluster runs, repeat on a terminal without --yes"
			if yes {
				return fmt.Errorf("recover: refused: %s; %s", strings.Join(unknown, "; "), advice)
			}
		}
		r.Warnings = append(r.Warnings, unknown...)
	} else if err := checkNoneWentOnAlone(ctx, r, keyFile); err != nil {
		return fmt.Errorf("recover: refused: %w", err)
	}
	v := recoverViewOf(r)
	if !a.json() {
		if err := a.print(nil, v.table); err != nil {
			return err
		}
	} else if r.Alone && !yes {
		v.table(a.Err) // whoever is asked has to see it
	}
	if r.Alone && !yes {
		if err := a.confirm(advice); err != nil {
			return err
		}
	}
	if v.Epoch, v.OldData, err = r.Run(); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	return a.print(v, func(w io.Writer) {
		if !r.Alone {
			say(w, "\n%s has the new addresses. Do the same on the other nodes that are left, then start them.\n", r.NodeID)
			return
		}
		say(w, "\n%s is the only member now. Its fencing tokens are of epoch %d from now on.\nIts log of before is in %s\n"+
			"Start it, then add new nodes: lockcluster server --join ..., each with a new id and a new data directory.\n", r.NodeID, v.Epoch, v.OldData)
	})
}

const agentsAfterRecovery = "With agents: waiting webhooks and all plans are discarded. Unknown applies, queues and histories are kept.\n" +
	"Each pull request gets a notice, and is planned again where that is safe. Leave the agents running."

// table writes the plan for a person.
func (v recoverView) table(w io.Writer) {
	t := newTable(w, "NODE", "RAFT UNTIL NOW", "RAFT FROM NOW ON")
	var lost []string
	for _, m := range v.Members {
		to := m.NewAddr
		if to == "" {
			to = "given up"
			lost = append(lost, m.ID)
		}
		t.row(m.ID, m.RaftAddr, to)
	}
	t.flush()
	for _, warning := range v.Warnings {
		say(w, "WARNING: %s\n", visible(warning))
	}
	if !v.Alone {
		say(w, "\nA majority of the voters is left: no lock is lost, and fencing tokens go on.\n")
		return
	}
	written := ""
	if !v.WrittenAt.IsZero() {
		written = ", written " + shortTime(v.WrittenAt)
	}
	say(w, "\n%s goes on alone. Its data ends at log index %d of term %d%s.\n", visible(v.NodeID), v.LastIndex, v.LastTerm, written)
	say(w, "%s\n", agentsAfterRecovery)
	if others := visible(strings.Join(lost, " and ")); others == "" {
		say(w, "\nSUSPECTED LOSSES\nAll changes after that.\n")
	} else {
		say(w, "Never start %s with the old data again: there would be two clusters that grant the same locks.\n"+
			"\nSUSPECTED LOSSES\nAll changes after that by %[1]s without %s.\n", others, visible(v.NodeID))
	}
	if len(v.Unconfirmed) == 0 {
		return
	}
	say(w, "The last changes below are in force now. Perhaps they were never confirmed to anybody:\n")
	t = newTable(w, "INDEX", "NAMESPACE", "KEY", "NOW")
	for _, c := range v.Unconfirmed {
		t.row(fmt.Sprint(c.Index), c.Namespace, c.Key, c.Now)
	}
	t.flush()
}

// askedTimeout is how long to wait for a node that may be running.
const askedTimeout = 2 * time.Second

// checkOthersStopped refuses to let a node go on alone while another member runs. It also returns what
// runs where other members were, and does not say what it is.
func checkOthersStopped(ctx context.Context, r *cluster.Recovery, keyFile string) (unknown []string, err error) {
	peers, err := recoveryPeers(r, keyFile)
	if err != nil {
		return nil, err
	}
	defer func() { _ = peers.Close() }()
	if r.MembersUnknown {
		unknown = append(unknown, fmt.Sprintf("the data of %s is not whole, and lost log entries may have added nodes, which cannot be asked: if they run, two clusters would grant the same locks", r.NodeID))
	}
	var running []cluster.NodeStatus
	for _, m := range r.Members {
		if m.ID == r.NodeID && m.NewAddr != m.RaftAddr && len(r.Members) > 1 {
			unknown = append(unknown, fmt.Sprintf("%s has a new address, so the others may have one, too, and cannot be asked: if one of them runs, two clusters would grant the same locks", m.ID))
		}
		if m.ID == r.NodeID || m.GRPCAddr == "" {
			continue
		}
		s, runs, err := askMember(ctx, peers, r, m)
		switch {
		case err == nil:
			if runs {
				running = append(running, s)
			}
		case keyFile == "" && wantsTLS(ctx, m.GRPCAddr):
			return nil, fmt.Errorf("a node runs at %s, where %s was, and tells nobody without the cluster key whether it is that one: give --cluster-key-file", m.GRPCAddr, m.ID)
		case errors.Is(err, lockcluster.ErrOtherKey):
			return nil, fmt.Errorf("a node runs at %s, where %s was, and has another cluster key than %s: give a file with its key as --cluster-key-file, so that it tells whether it is that one",
				m.GRPCAddr, m.ID, keyFile)
		case listens(ctx, m.GRPCAddr):
			unknown = append(unknown, fmt.Sprintf("something answers at %s, where %s was, and does not say what it is: if it is that node, two clusters would grant the same locks (%v)",
				m.GRPCAddr, m.ID, err))
		}
	}
	return unknown, besideRunning(r, running)
}

// checkNoneWentOnAlone refuses new addresses for a majority while a member runs that has gone on alone.
// Other members may run, so one that cannot be identified only adds a warning to r.
func checkNoneWentOnAlone(ctx context.Context, r *cluster.Recovery, keyFile string) error {
	peers, err := recoveryPeers(r, keyFile)
	if err != nil {
		return err
	}
	defer func() { _ = peers.Close() }()
	var running []cluster.NodeStatus
	for _, m := range r.Members {
		if m.ID == r.NodeID || m.GRPCAddr == "" {
			continue
		}
		if s, runs, err := askMember(ctx, peers, r, m); runs {
			running = append(running, s)
		} else if err != nil && listens(ctx, m.GRPCAddr) {
			r.Warnings = append(r.Warnings, fmt.Sprintf("something answers at %s, where %s was, and does not say what it is (a node needs --cluster-key-file for that): "+
				"if %[2]s has gone on alone, do not start this node, or two clusters would grant the same locks", m.GRPCAddr, m.ID))
		}
	}
	return cmp.Or(ctx.Err(), besideOtherCluster(r, running))
}

// recoveryPeers returns connections on which the stopped node asks the other members.
func recoveryPeers(r *cluster.Recovery, keyFile string) (*rpc.Peers, error) {
	if keyFile == "" {
		return rpc.NewPeers(nil), nil
	}
	// Nodes tell only nodes. One that does not encrypt yet may run, too.
	certificates, err := auth.Open(auth.Options{KeyFile: keyFile, Node: r.NodeID, Plain: true})
	if err != nil {
		return nil, usagef("--cluster-key-file: %w", err)
	}
	return rpc.NewPeers(certificates.Dial), nil
}

// askMember returns the status of the node at a member's last known address, and whether it is that member.
func askMember(ctx context.Context, peers *rpc.Peers, r *cluster.Recovery, m cluster.RecoveryMember) (s cluster.NodeStatus, runs bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, askedTimeout)
	defer cancel()
	b, err := peers.NodeStatus(ctx, m.GRPCAddr)
	if err != nil {
		return s, false, err
	}
	runs = json.Unmarshal(b, &s) == nil && s.ID == m.ID && storage.SameOrigin(s.ClusterID, r.ClusterID)
	return s, runs, nil
}

// besideOtherCluster returns an error if one of the running members belongs to another cluster now.
func besideOtherCluster(r *cluster.Recovery, running []cluster.NodeStatus) error {
	for _, s := range running {
		if s.ClusterID != r.ClusterID {
			return fmt.Errorf("%s runs, and goes on from the same data without this node: two clusters would grant the same locks; "+
				"add this node there as a new one, with a new id and another data directory", s.ID)
		}
	}
	return nil
}

// listens reports whether any process takes connections at an address.
func listens(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: askedTimeout}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// wantsTLS reports whether a node runs at an address that talks to nobody without TLS.
func wantsTLS(ctx context.Context, addr string) bool {
	c, err := client.New(client.Config{Endpoints: []string{addr}, Timeout: askedTimeout})
	if err != nil {
		return false
	}
	defer func() { _ = c.Close() }()
	_, err = c.Status(ctx, true)
	return errors.Is(err, client.ErrTLS)
}

// besideRunning says what to do in place of going on alone, if other members run.
func besideRunning(r *cluster.Recovery, running []cluster.NodeStatus) error {
	for _, s := range running {
		if s.LastIndex <= 1 {
			return fmt.Errorf("%s runs and has no data: stop it first; it joins as a new node afterwards, with a new id and a new data directory", s.ID)
		}
	}
	if err := besideOtherCluster(r, running); err != nil {
		return err
	}
	voters, reached := 0, 0
	for _, m := range r.Members {
		if m.Voter {
			voters++
			if m.ID == r.NodeID || slices.ContainsFunc(running, func(s cluster.NodeStatus) bool { return s.ID == m.ID }) {
				reached++
			}
		}
	}
	for _, s := range running {
		switch {
		case s.Leader != "":
			return fmt.Errorf("%s runs and follows the leader %s, so nothing is lost: start this node as it is", s.ID, s.Leader)
		case reached > voters/2:
			return fmt.Errorf("%s runs, and with this node that is a majority, so nothing is lost: start this node as it is, or name both if their addresses have changed", s.ID)
		case s.LastTerm > r.LastTerm || s.LastTerm == r.LastTerm && s.LastIndex > r.LastIndex:
			return fmt.Errorf("%s runs, and its data goes further than this node's (index %d of term %d): stop it and recover with its data directory", s.ID, s.LastIndex, s.LastTerm)
		}
	}
	if len(running) > 0 {
		return errors.New(running[0].ID + " runs: stop it first; it joins as a new node afterwards")
	}
	return nil
}
