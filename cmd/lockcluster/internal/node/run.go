package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth/audit"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/compat/resp"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/buildinfo"
	"github.com/lockcluster/lockcluster/internal/loglimit"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/console"
)

// Bounds of a graceful stop; together less than what "lockcluster dev" and the
// Compose file grant.
const (
	transferTimeout = 4 * time.Second
	serversTimeout  = 6 * time.Second
	nodeTimeout     = 6 * time.Second
)

// Run runs a node until ctx ends, then stops it gracefully. An error means
// that it did not start, or did not stop cleanly. Log lines go to logOut.
func Run(ctx context.Context, s config.Server, logOut io.Writer) error {
	if err := s.Complete(); err != nil {
		return err
	}
	// Before anything is made on disk: a port in use must change nothing.
	if err := probe(s); err != nil {
		return err
	}
	defer limitMemory()()
	defer tuneHeap()()
	undo := func() error { return nil }
	if s.Settings.Embedded() == "" {
		undo = storage.Unclaim(s.DataDir)
	}
	r := &runner{settings: s, logger: newLogger(logOut, s), registry: newRegistry()}
	defer flushLog(r.logger)
	defer logHangups(r.logger)()
	quietRedis(r.logger)
	if err := r.start(); err != nil { // a signal while the parts start is handled when they run
		err = errors.Join(err, r.stop()) // stopping has time limits of its own
		return errors.Join(err, undo())
	}
	r.announce(ctx)
	r.others.hear(ctx)
	r.logger.Info("node stops", "node_id", s.NodeID)
	if err := r.stop(); err != nil { // ctx has ended: stopping has time limits of its own
		return err
	}
	r.logger.Info("node has stopped", "node_id", s.NodeID)
	return nil
}

// filesFew is a limit of open files that is worth a warning: less than the usual one.
const filesFew = 1024

// readyPause is between two looks at whether the node is ready.
const readyPause = 100 * time.Millisecond

// announce says in the log that the node listens, and when it is ready to
// serve; it returns then, or when ctx ends.
func (r *runner) announce(ctx context.Context) {
	s := r.settings
	backend := []any{"raft", s.RaftAddr}
	if r.raft == nil {
		backend = []any{"backend", s.Settings.Embedded()}
	}
	r.logger.Info("node listens", append(backend, "node_id", s.NodeID, "version", buildinfo.Get().Version, "data_dir", s.DataDir,
		"grpc", s.GRPCAddr, "http", s.HTTPAddr, "resp", s.RESPAddr)...)
	if s.BackendIgnored {
		r.logger.Warn("a setting of the configuration is left out", "reason", bridge.BackendIgnored)
	}
	if files := backpressure.FilesMax(); files < filesFew {
		r.logger.Warn("this process may open few files, so the node takes few clients", "node_id", s.NodeID, "files", files,
			"redis_clients", backpressure.ConnectionsMax(files, backpressure.RedisShare), "advice", "raise LimitNOFILE of its unit, or ulimit -n")
	}
	if s.Insecure && r.security.certificates == nil {
		r.logger.Warn("nothing is encrypted, and whoever reaches the node may do everything", "advice", "give --cluster-key-file, see docs/SECURITY.md")
	}
	if certs := r.security.certificates; certs != nil {
		r.logger.Info("connections are encrypted", "cluster_keys", certs.KeyIDs(), "required", s.Secure())
		if err := r.security.checkRequired(ctx); err != nil {
			r.logger.Warn("cluster key protects nothing yet", "err", err)
		}
		if err := r.security.checkCertificate(ctx); err != nil {
			r.logger.Warn("certificate needs attention", "err", err)
		}
	}
	tick := time.NewTicker(readyPause)
	defer tick.Stop()
	for r.node.Ready() != nil {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
	r.logger.Info("node serves", "node_id", s.NodeID)
}

// probe finds out whether the node could listen on its addresses.
func probe(s config.Server) error {
	for _, l := range []struct{ flag, addr string }{
		{"--raft-addr", s.RaftAddr}, {"--grpc-addr", s.GRPCAddr}, {"--http-addr", s.HTTPAddr}, {"--resp-addr", s.RESPAddr},
	} {
		if l.addr == s.RaftAddr && s.Settings.Embedded() != "" {
			continue
		}
		listener, err := net.Listen("tcp", l.addr)
		if err != nil {
			return fmt.Errorf("cannot listen on %s %s: %w; %s", l.flag, l.addr, cause(err), listenAdvice(err))
		}
		_ = listener.Close()
	}
	return nil
}

// listenAdvice says what to do about an address that cannot be listened on.
func listenAdvice(err error) string {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return "stop what uses it, or give another address"
	case errors.Is(err, syscall.EACCES):
		return "give a port from 1024 on, or the right to use this one"
	}
	return "give an address of this machine"
}

// cause takes the operation and the address off a network error: they are in
// our text.
func cause(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		return op.Err
	}
	return err
}

func newLogger(w io.Writer, s config.Server) *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(s.LogLevel)) // Complete has checked it
	o := &slog.HandlerOptions{Level: level}
	if s.LogFormat == "text" {
		return slog.New(loglimit.New(slog.NewTextHandler(w, o)))
	}
	return slog.New(loglimit.New(slog.NewJSONHandler(w, o)))
}

// flushLog writes the lines that were held back, see [loglimit.Handler].
func flushLog(logger *slog.Logger) {
	if h, ok := logger.Handler().(loglimit.Handler); ok {
		h.Flush()
	}
}

// endLog returns the logger for the last lines of a node that halts: nothing follows them.
func endLog(logger *slog.Logger) *slog.Logger {
	if h, ok := logger.Handler().(loglimit.Handler); ok {
		return slog.New(h.End())
	}
	return logger
}

// runner holds the running parts of a node; those that did not start are nil.
type runner struct {
	settings config.Server
	logger   *slog.Logger
	registry *prometheus.Registry
	security security
	audit    *audit.Log // nil: there is none

	peers     *rpc.Peers
	migration *migrationRunner
	node      engine
	raft      *cluster.Node // node, if it is one of a cluster
	server    *rpc.Server   // gRPC and HTTP
	redis     *resp.Server  // the Redis protocol

	others *otherNodes
	health healthWatch
}

// start starts the parts. What has started when it fails is for stop.
func (r *runner) start() (err error) {
	s := r.settings
	if r.security, err = newSecurity(s, func() { r.peers.Renew() }, r.logger); err != nil {
		return err
	}
	memory, err := newClientMemory(r.registry)
	if err != nil {
		return err
	}
	// The connections to other nodes come first: the node asks them at once
	// whom to follow, or to let it join.
	r.peers = r.newPeers()
	reservations, readings := resp.NewReservationTable(r.holds, 0), resp.NewReadings()
	if ranBefore(s) {
		readings.NoteRestart()
	}
	// The migration knows no node yet, but the node tells it from its first entry on.
	if r.migration, err = newMigration(s, r.peers, reportGrants(reservations, readings), r.registry, r.logger); err != nil {
		return err
	}
	// The node next: the servers have nothing to serve without it. It knows the
	// addresses that the servers will listen on.
	released := func(namespace string, kind lockcluster.RecordKind, key string) {
		readings.NoteRelease(namespace, redisKey(kind, key))
	}
	changed := func(index uint64, refs []lockcluster.RecordRef) {
		readings.NoteApplied(index)
		r.migration.controller.NoteChanges(index, refs)
	}
	if err := r.openNode(reportGrants(reservations, readings), released, changed, func(m lockcluster.Migration) {
		readings.NoteMigration(m)
		r.migration.controller.NoteMigration(m)
	}); err != nil {
		return err
	}
	r.migration.start(r.node)
	r.security.catchUp(r.node)
	if err := r.startHealthWatch(); err != nil {
		return err
	}
	members := r.singleMember
	if r.raft != nil {
		members = newMemberList(r.raft, s.NodeID).list
	}
	// gRPC before Redis: other nodes forward to this one over gRPC, and the
	// Redis servers of the cluster need that.
	r.server, err = rpc.Open(rpc.Config{
		GRPCAddr: s.GRPCAddr, HTTPAddr: s.HTTPAddr, Certificates: r.security.certificates, Users: r.security.users, OpenMetrics: s.OpenMetrics, Logger: r.logger, Registerer: r.registry, Gatherer: r.registry,
		API: r.api(), Console: console.New(console.Config{Read: r.page, Connect: r.connect}), Budget: memory,
		Debug: func() bool { return r.migration.options.Load().Features[bridge.FeatureDebug] },
	}, r.system(reservations, readings))
	if err != nil {
		return err
	}
	r.others = r.newOtherNodes()
	// Redis last: a client that gets through finds everything behind it.
	r.redis, err = resp.Open(resp.Config{
		Addr: s.RESPAddr, Certificates: r.security.certificates, Users: r.security.redis,
		ExactRepoMatch: &s.ExactRepoMatch, RedactStoredCredentials: s.RedactCredentials,
		Reservations: rpc.NewSharedReservations(s.NodeID, r.node, reservations, r.peers), Nodes: members, Budget: memory,
		Readings: readings, OtherReadings: r.others.readings, Kept: &r.health.kept, Ready: r.server.Ready, Upgraded: r.upgraded,
		Logger: r.logger, Registerer: r.registry, Version: buildinfo.Get().Version,
	}, r.locks())
	return err
}

// upgraded implements [resp.Config.Upgraded]. A single-process backend has no other nodes.
func (r *runner) upgraded() bool { return r.raft == nil || r.raft.Level() >= command.LevelReplicas }

// newPeers returns the connections to other nodes.
func (r *runner) newPeers() *rpc.Peers {
	if r.security.certificates == nil {
		return rpc.NewPeers(nil)
	}
	return rpc.NewPeers(r.security.certificates.Dial)
}

// auditDir is the directory of the audit log, below that of the node.
const auditDir = "audit"

// openNode opens the enhanced lock system.
func (r *runner) openNode(
	granted, released func(string, lockcluster.RecordKind, string), changed func(uint64, []lockcluster.RecordRef), migration func(lockcluster.Migration),
) error {
	s := r.settings
	if s.Settings.Embedded() != "" {
		node, err := r.openEmbedded(granted, migration)
		if err == nil {
			r.node = node
		}
		return err
	}
	if err := checkNotEmbedded(s); err != nil {
		return err
	}
	initial, err := cluster.ParseInitialCluster(s.InitialCluster)
	if err != nil {
		return err
	}
	options := []cluster.Option{
		cluster.WithPeers(r.peers), cluster.WithHalt(haltProcess(r.logger)), cluster.WithGrants(granted), cluster.WithReleases(released),
		cluster.WithChanges(changed), cluster.WithMigration(migration), cluster.WithRestored(r.migration.controller.NoteRestored),
		cluster.WithUsers(r.security.setUsers),
	}
	if r.security.users != nil {
		options = append(options, cluster.WithAudit(func(begins bool) cluster.Audit {
			r.audit = audit.Open(filepath.Join(s.DataDir, auditDir), begins, r.logger)
			return r.audit
		}))
	}
	if certs := r.security.certificates; certs != nil {
		options = append(options, cluster.WithSecurity(raftSecurity{certs, certs.NodesConfig()}))
	}
	node, err := cluster.Open(cluster.Config{
		NodeID: s.NodeID, DataDir: s.DataDir, RaftAddr: s.RaftAdvertise, RaftBind: s.RaftAddr,
		GRPCAddr: s.GRPCAdvertise, HTTPAddr: s.HTTPAdvertise, RESPAddr: s.RESPAdvertise,
		InitialCluster: initial, Join: splitList(s.Join), LogStore: s.LogStore, NoEarlySend: !s.SendEarly, ElectionTimeout: s.ElectionTimeout,
		Logger: r.logger, Registerer: r.registry, Version: buildinfo.Get().Version, Insecure: r.security.halfWay(),
	}, options...)
	if errors.Is(err, halt.ErrDiverged) {
		haltProcess(r.logger)(err) // with the exit code that it had then
	}
	if err != nil {
		return err
	}
	r.node, r.raft = node, node
	if r.audit != nil {
		return r.registry.Register(r.audit.Metric())
	}
	return nil
}

// stop stops what runs, so that clients notice as little as possible.
func (r *runner) stop() error {
	var errs []error
	// Not ready first, so that nothing new is sent here. Then leadership: while
	// the servers are open, requests in hand go on through the next leader.
	if r.server != nil {
		r.server.Drain()
		r.handOver()
	}
	// The servers finish what they have, which needs the node.
	ctx, cancel := context.WithTimeout(context.Background(), serversTimeout)
	defer cancel()
	if r.redis != nil {
		errs = append(errs, closed("Redis server", r.redis.Close(ctx)))
	}
	if r.server != nil {
		errs = append(errs, closed("gRPC and HTTP servers", r.server.Close(ctx)))
	}
	r.health.stop()
	// The legacy system before the node: whoever leads next may then have it.
	if r.migration != nil {
		errs = append(errs, closed("legacy system", r.migration.close()))
	}
	// Raft and the stores last: nobody asks them any more.
	if r.node != nil {
		ctx, cancel := context.WithTimeout(context.Background(), nodeTimeout)
		defer cancel()
		errs = append(errs, closed("node", r.node.Close(ctx)))
	}
	if r.audit != nil {
		errs = append(errs, closed("audit log", r.audit.Close()))
	}
	if r.peers != nil {
		errs = append(errs, closed("connections to other nodes", r.peers.Close()))
	}
	return errors.Join(errs...)
}

// closed says what could not be closed. That calls were cut off at the end of
// the time they had is no failure: their clients ask another node.
func closed(what string, err error) error {
	if err == nil || errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return fmt.Errorf("stop %s: %w", what, err)
}

// handOver gives leadership to the voter that is furthest among those that
// answer. If none does, the others elect one when this node is gone.
func (r *runner) handOver() {
	if r.raft == nil || !r.raft.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), transferTimeout)
	defer cancel()
	to, err := r.successor(ctx)
	if err == nil && to != "" {
		err = r.raft.TransferLeader(ctx, to)
	}
	if err != nil {
		r.logger.Warn("leadership was not handed over", "err", err)
	}
}

func (r *runner) successor(ctx context.Context) (string, error) {
	s, err := r.raft.Status(ctx)
	if err != nil {
		return "", err
	}
	best := cluster.MemberStatus{}
	for _, m := range s.Members {
		if m.ID != r.settings.NodeID && m.Reachable && m.Suffrage == "voter" && (best.ID == "" || m.AppliedIndex > best.AppliedIndex) {
			best = m
		}
	}
	return best.ID, nil
}

func splitList(text string) []string {
	var parts []string
	for part := range strings.SplitSeq(text, ",") {
		if part = strings.TrimSpace(part); part != "" {
			parts = append(parts, part)
		}
	}
	return parts
}
