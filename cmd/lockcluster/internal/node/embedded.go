package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/embedded"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/compat/resp"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/internal/buildinfo"
	"github.com/lockcluster/lockcluster/migration/controller"
	"github.com/lockcluster/lockcluster/rpc"
)

// engine is the enhanced lock system: a node of the Raft cluster, or an embedded one.
type engine interface {
	controller.Node
	rpc.Node
	// Ready returns why it cannot serve, nil if it can.
	Ready() error
	// DiskFull returns an error while documents are refused.
	DiskFull() error
	Close(ctx context.Context) error
}

// enhancedFile is the file of the data directory that has the locks of backend boltdb.
const enhancedFile = "enhanced.db"

// checkEmbedded reports why the enhanced system cannot run without a cluster here. It only reads.
func checkEmbedded(s config.Server) error {
	switch {
	case s.Join != "":
		return fmt.Errorf("--join enters a Raft cluster, and enhanced-locking.backend is %s, which runs without one: leave one of them out", s.Settings.Embedded())
	case s.DataDir != "" && !storage.IsNew(s.DataDir):
		return fmt.Errorf("--data-dir %s holds the locks of a Raft node, and enhanced-locking.backend is %s, which would start without them: "+
			"use backend raft, or give another --data-dir and bring them over with \"lockcluster cluster snapshot save\" and \"restore\"", s.DataDir, s.Settings.Embedded())
	}
	return nil
}

// ranBefore reports whether this node may have served clients before.
func ranBefore(s config.Server) bool {
	if s.Settings.Embedded() == "redis" {
		return true // nothing here would tell
	}
	_, err := os.Stat(filepath.Join(s.DataDir, enhancedFile))
	return err == nil || !storage.IsNew(s.DataDir)
}

// checkNotEmbedded refuses a Raft node where an embedded one has its locks.
func checkNotEmbedded(s config.Server) error {
	if _, err := os.Stat(filepath.Join(s.DataDir, enhancedFile)); err != nil {
		return nil //nolint:nilerr // what else is wrong with the directory the node finds out
	}
	return fmt.Errorf("--data-dir %s holds the locks of enhanced-locking.backend boltdb, and a Raft node would start without them: "+
		"set that backend, with enhanced-locking.enabled not false and no legacy store, or give another --data-dir and bring them over with \"lockcluster cluster snapshot save\" and \"restore\"", s.DataDir)
}

// openEmbedded starts the enhanced system without a cluster.
func (r *runner) openEmbedded(granted func(string, lockcluster.RecordKind, string), migration func(lockcluster.Migration)) (*embedded.Node, error) {
	s := r.settings
	if err := checkEmbedded(s); err != nil {
		return nil, err
	}
	c := embedded.Config{
		NodeID: s.NodeID, GRPCAddr: s.GRPCAdvertise, HTTPAddr: s.HTTPAdvertise, RESPAddr: s.RESPAdvertise, Version: buildinfo.Get().Version,
		Halt: haltEmbedded(haltProcess(r.logger)), Logger: r.logger, Granted: granted, Migration: migration, Users: r.security.setUsers,
	}
	if url := s.Settings.RedisURL(); url != "" {
		return embedded.OpenRedis(url, 0, c)
	}
	if err := os.MkdirAll(s.DataDir, 0o700); err != nil {
		return nil, fmt.Errorf("make the data directory: %w", err)
	}
	return embedded.OpenBoltDB(filepath.Join(s.DataDir, enhancedFile), c)
}

// haltEmbedded says why an embedded system stops the process in the terms of a node.
func haltEmbedded(exit func(error)) func(error) {
	return func(err error) {
		cause := halt.ErrStorage
		if errors.Is(err, embedded.ErrRules) {
			cause = halt.ErrDiverged
		}
		exit(&halt.Error{Cause: cause, Op: "decide requests", Err: err, Advice: "what was answered is stored; put the cause right and start the node again"})
	}
}

// single is the status of a system that is one process.
func (r *runner) single() cluster.Status {
	s := r.settings
	view, _ := r.node.StaleView()
	leader, role := s.NodeID, "leader"
	if r.node.Ready() != nil {
		leader, role = "", "follower" // nothing can be decided
	}
	return cluster.Status{
		NodeID: s.NodeID, Leader: leader, Term: view.Term(), CommitIndex: view.Index(),
		Members: []cluster.MemberStatus{{
			ID: s.NodeID, Address: s.GRPCAdvertise, GRPCAddr: s.GRPCAdvertise, HTTPAddr: s.HTTPAdvertise, RESPAddr: s.RESPAdvertise,
			Role: role, Suffrage: "voter", Reachable: true, Insecure: r.security.halfWay(), AppliedIndex: view.Index(), StateHash: view.Hashes().Data.String(), Version: buildinfo.Get().Version,
		}},
	}
}

// singleMember lists this process as the only node, for cluster-mode Redis clients.
func (r *runner) singleMember() []resp.Node {
	return []resp.Node{{ID: r.settings.NodeID, Addr: r.settings.RESPAdvertise, Leader: true, Self: true, Live: true}}
}

// errNoCluster refuses what only a Raft cluster has.
func (r *runner) errNoCluster() error {
	return fmt.Errorf("%w: enhanced-locking.backend is %s, which runs as a single process: members and leaders are for backend raft", lockcluster.ErrRefused, r.settings.Settings.Embedded())
}

// errOneSystem refuses what needs two lock systems; nil in a Raft cluster.
func (r *runner) errOneSystem() error {
	if r.raft != nil {
		return nil
	}
	return fmt.Errorf("%w: enhanced-locking.backend is %s, which serves one lock system: use backend raft to move between two", lockcluster.ErrRefused, r.settings.Settings.Embedded())
}

// restoreEmbedded replaces the locks of an embedded system by a backup.
func (b backup) restoreEmbedded(ctx context.Context, r io.Reader) (lockcluster.RestoreInfo, error) {
	node, ok := b.node.(*embedded.Node)
	if !ok {
		return lockcluster.RestoreInfo{}, lockcluster.ErrUnimplemented
	}
	mem, err := fsm.ReadSnapshot(r)
	if err != nil {
		return lockcluster.RestoreInfo{}, fmt.Errorf("read backup: %w", err)
	}
	res, err := node.Restore(ctx, mem)
	return lockcluster.RestoreInfo{Index: res.Index, Epoch: res.Token.Epoch}, err
}
