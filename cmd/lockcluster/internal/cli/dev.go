package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/dev"
	"github.com/lockcluster/lockcluster/migration"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const (
	devNodes    = 3
	devBasePort = 7000
)

func (a *app) devCommand() *cobra.Command {
	o := dev.Options{Environ: a.environ}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a whole cluster on this machine",
		Long: `dev runs a local cluster, one process per node, until Ctrl-C. It restarts a node
that exits. With base port P, node i (from 1) listens on 127.0.0.1: Raft on P+i,
gRPC on P+100+i, HTTP on P+200+i and Redis on P+300+i.

Without --data-dir the data is deleted on exit. With it, DIR/<id>/ holds each node's
data, process ID (pid) and log (log), and locks survive a restart.

Without --legacy-boltdb it enables the features that "locks run" needs,
enhanced-timeouts and priority-queuing, unless they are already set.`,
		Example: `  lockcluster dev
  lockcluster dev --data-dir ./locks --nodes 5
  lockcluster dev --secure`,
		Args: args(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error { return a.dev(cmd.Context(), o) },
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.IntVar(&o.Nodes, "nodes", devNodes, "number of nodes")
	f.StringVar(&o.DataDir, "data-dir", "", "directory to keep the data in; removed at the end if not given")
	f.IntVar(&o.BasePort, "base-port", devBasePort, "`port` from which the nodes' ports are counted")
	f.StringVar(&o.LogStore, "log-store", "wal", "Raft log store: wal or boltdb")
	f.BoolVar(&o.Secure, "secure", false, "enable TLS and authentication, as in production")
	f.StringVar(&o.LegacyBoltDB, "legacy-boltdb", "", "Atlantis's own `file` atlantis.db as the legacy system, served by node n1; stop that Atlantis first")
	return cmd
}

func (a *app) dev(ctx context.Context, o dev.Options) error {
	if err := o.Validate(); err != nil {
		return usagef("%w", err)
	}
	if err := checkLegacyFile(ctx, o.LegacyBoltDB); err != nil {
		return err
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	o.Executable = exe

	// The first signal asks the nodes to stop, the second one kills them.
	signals := make(chan os.Signal, 2)
	notifyStop(signals)
	defer signal.Stop(signals)
	runCtx, stop := context.WithCancel(ctx)
	killCtx, kill := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer kill()
	if byGoRun(exe) {
		go stopWithParent(runCtx, stop)
	}
	go func() {
		first := time.Time{}
		for {
			select {
			case <-signals:
			case <-killCtx.Done():
				return
			}
			switch {
			case first.IsZero():
				first = time.Now()
				stop()
			case time.Since(first) > sameSignal:
				kill()
			}
		}
	}()

	say(a.Err, "starting %d nodes on this machine ...\n", o.Nodes)
	c, err := dev.Start(runCtx, o, func(text string) { say(a.Err, "%s\n", text) })
	if err != nil {
		return err
	}
	err = a.printDev(runCtx, o, c)
	if err == nil {
		err = c.Run(runCtx)
	}
	say(a.Err, "stopping the nodes ...\n")
	c.Stop(killCtx)
	return err
}

// sameSignal is how long after the first signal another one is taken for the same: a shell
// and a program that it runs may both pass on one Ctrl-C.
const sameSignal = time.Second

// checkLegacyFile refuses what node n1 could not serve as the legacy system: a node
// starts without its old store, which may come back, and waits for it without end.
func checkLegacyFile(ctx context.Context, file string) error {
	if file == "" {
		return nil
	}
	_, _, err := migration.ReadOrigin(ctx, migration.Origin{File: file})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return usagef("--legacy-boltdb %s: there is no such file; name the atlantis.db that an Atlantis has made, or leave --legacy-boltdb out", file)
	case err != nil:
		return usagef("--legacy-boltdb: %w; name the atlantis.db of an Atlantis that is stopped, or leave --legacy-boltdb out", err)
	}
	return nil
}

// claimLegacy has a new cluster take over a file that an earlier one was attached to, as
// each second "dev" on a file finds it. The node that serves the file holds its lock, so
// nobody else works with it.
func (a *app) claimLegacy(ctx context.Context, o dev.Options, dir string) error {
	if o.LegacyBoltDB == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, devSettleTimeout)
	defer cancel()
	c, err := a.dialDev(ctx, o, dir, dev.GRPCAddrs(o.BasePort, o.Nodes))
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	for {
		st, err := c.migrationStatus(ctx)
		switch {
		case err == nil && st.Ready:
			return nil
		case err == nil && st.Legacy.Refused && st.Enhanced.Locks+st.Enhanced.CommandLocks+st.Enhanced.Documents == 0:
			_, err := c.SetMode(ctx, lockcluster.ModeRequest{
				Mode: lockcluster.ModeLegacy.String(), Authority: lockcluster.SystemLegacy.String(), Force: true,
				Reason: "lockcluster dev was started anew on this file",
			})
			if err == nil {
				say(a.Err, "%s was attached to another cluster before; this new one has taken it over\n", o.LegacyBoltDB)
			}
			return err
		}
		select {
		case <-time.After(devSettlePause):
		case <-ctx.Done():
			return fmt.Errorf("the locks of %s cannot be served: %s; look at: lockcluster migration status", o.LegacyBoltDB, cmp.Or(st.Legacy.Problem, fmt.Sprint(err)))
		}
	}
}

// enableDevFeatures turns on sessions and queues, unless an earlier run has set them. A legacy system has neither.
func (a *app) enableDevFeatures(ctx context.Context, o dev.Options, dir string) error {
	if o.LegacyBoltDB != "" {
		return nil
	}
	c, err := a.dialDev(ctx, o, dir, dev.GRPCAddrs(o.BasePort, o.Nodes))
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	settings, err := c.Settings(ctx)
	changes := map[string]string{}
	for _, f := range []lockcluster.Feature{lockcluster.FeatureTimeouts, lockcluster.FeaturePriorities} {
		if settings[f.Setting()] == "" {
			changes[f.Setting()] = "true"
		}
	}
	if err == nil && len(changes) > 0 {
		_, err = c.SetSettings(ctx, changes, "lockcluster dev")
	}
	if err != nil {
		return fmt.Errorf("turn on sessions and queues: %w", err)
	}
	return nil
}

// printDev says what runs and what to type next.
func (a *app) printDev(ctx context.Context, o dev.Options, c *dev.Cluster) error {
	leader := a.devLeader(ctx, o, c)
	if err := errors.Join(a.claimLegacy(ctx, o, c.Dir), a.addDevUser(ctx, o, c.Dir), a.enableDevFeatures(ctx, o, c.Dir)); err != nil && ctx.Err() == nil {
		say(a.Err, "WARNING: %v\n", err)
	}
	answer := struct {
		Leader  string     `json:"leader"`
		DataDir string     `json:"data_dir"`
		Nodes   []dev.Node `json:"nodes"`
	}{leader, c.Dir, c.Nodes()}
	return a.print(answer, func(w io.Writer) {
		t := newTable(w, "NODE", "ROLE", "PID", "RAFT", "GRPC", "HTTP", "REDIS")
		for _, n := range answer.Nodes {
			role, pid := "follower", fmt.Sprint(n.PID)
			switch {
			case n.PID == 0:
				role, pid = "down", "-"
			case n.ID == answer.Leader:
				role = "leader"
			}
			t.row(n.ID, role, pid, n.RaftAddr, n.GRPCAddr, n.HTTPAddr, n.RESPAddr)
		}
		t.flush()
		say(w, "%s", devNextSteps(o, c.Dir))
	})
}

// dialDev returns a client of nodes that run here.
func (a *app) dialDev(ctx context.Context, o dev.Options, dir string, endpoints []string) (*connection, error) {
	f := clientFlags{endpoints: endpoints, timeout: devSettleTimeout}
	if o.Secure {
		f.clusterKey = filepath.Join(dir, dev.KeyFile)
	}
	return a.dial(ctx, &f)
}

// Files of a secure cluster, below its data directory.
const (
	devTokenFile = "atlantis.token"
	devCADir     = "ca" // for SSL_CERT_DIR
	devCAFile    = devCADir + "/ca.pem"
)

// addDevUser makes a user for an Atlantis, and the files that it needs.
func (a *app) addDevUser(ctx context.Context, o dev.Options, dir string) error {
	tokenFile := filepath.Join(dir, devTokenFile)
	if _, err := os.Stat(tokenFile); !o.Secure || err == nil {
		return nil
	}
	certificates, err := auth.Open(auth.Options{KeyFile: filepath.Join(dir, dev.KeyFile)})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(dir, devCADir), 0o700); err != nil {
		return fmt.Errorf("write certificates: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, devCAFile), certificates.CAs(), 0o600); err != nil {
		return fmt.Errorf("write certificates: %w", err)
	}
	c, err := a.dialDev(ctx, o, dir, dev.GRPCAddrs(o.BasePort, o.Nodes))
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	token := auth.NewToken()
	hash := auth.HashToken(token)
	result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.PutUser{Name: "atlantis", Role: lockcluster.RoleClient, Token: hash[:]})
	switch {
	case err != nil:
		return err
	case result.Status != lockcluster.StatusApplied:
		return notDone(&result)
	}
	return writeNew(tokenFile, token+"\n")
}

// Bounds of the wait until every node has made itself known.
const (
	devSettleTimeout = 20 * time.Second
	devSettlePause   = 50 * time.Millisecond
)

// devLeader waits until every running node knows the leader and all others that
// run here, and returns who leads; empty if that cannot be told in time.
func (a *app) devLeader(ctx context.Context, o dev.Options, c *dev.Cluster) (leader string) {
	ctx, cancel := context.WithTimeout(ctx, devSettleTimeout)
	defer cancel()
	nodes := slices.DeleteFunc(c.Nodes(), func(n dev.Node) bool { return n.PID == 0 })
	for _, n := range nodes {
		asked, err := a.dialDev(ctx, o, c.Dir, []string{n.GRPCAddr})
		if err != nil {
			return ""
		}
		leader = waitForLeader(ctx, asked.Client, nodes)
		_ = asked.Close()
	}
	return leader
}

// waitForLeader waits until one node knows the leader and can reach the members among
// nodes.
func waitForLeader(ctx context.Context, c *client.Client, nodes []dev.Node) (leader string) {
	missing := func(m lockcluster.MemberStatus) bool {
		return !m.Reachable && slices.ContainsFunc(nodes, func(n dev.Node) bool { return n.ID == m.ID })
	}
	for {
		s, err := c.Status(ctx, false)
		if err == nil && s.Leader != "" && !slices.ContainsFunc(s.Members, missing) {
			return s.Leader
		}
		select {
		case <-time.After(devSettlePause):
		case <-ctx.Done():
			return s.Leader
		}
	}
}

// devNextSteps is what to type next.
func devNextSteps(o dev.Options, dir string) string {
	self, endpoints := selfCommand(o.Executable, os.Args[0]), ""
	addrs := dev.GRPCAddrs(o.BasePort, o.Nodes)
	if o.BasePort != devBasePort || o.Nodes < devNodes {
		endpoints = " --endpoints " + strings.Join(addrs, ",")
	}
	kept := "it is removed at the end; keep it with --data-dir DIR"
	if o.DataDir != "" {
		kept = "it is kept"
	}
	redis := o.BasePort + 301
	if o.Secure {
		return fmt.Sprintf(`
data and logs: %s (%s)

Point Atlantis at any node, it takes it for its Redis:
  export SSL_CERT_DIR=%[1]s/ca
  export ATLANTIS_REDIS_PASSWORD="$(cat %[1]s/atlantis.token)"
  atlantis server --locking-db-type=redis --redis-host=127.0.0.1 --redis-port=%[3]d --redis-tls-enabled ...

Look at the cluster and its locks:
  export LOCKCLUSTER_CLUSTER_KEY_FILE=%[1]s/cluster.key
  %[4]s cluster status%[5]s
  %[4]s locks list%[5]s
  %[4]s user list%[5]s
  redis-cli --tls --cacert %[1]s/ca/ca.pem -p %[3]d -a "$(cat %[1]s/atlantis.token)" keys '*'
  https://127.0.0.1:%[6]d/ in a browser: the password is a token

Stop everything with Ctrl-C.
`, dir, kept, redis, self, endpoints, o.BasePort+201)
	}
	return fmt.Sprintf(`
data and logs: %s (%s)

Point Atlantis at any node, it takes it for its Redis:
  atlantis server --locking-db-type=redis --redis-host=127.0.0.1 --redis-port=%d ...

Look at the cluster and its locks:
  %s cluster status%s
  %[4]s locks list%[5]s
  %[4]s locks acquire acme/infra/./default/ --pull 1 --user ann%[5]s
  redis-cli -p %[3]d keys '*'
  http://127.0.0.1:%[6]d/ in a browser

Stop everything with Ctrl-C.
`, dir, kept, redis, self, endpoints, o.BasePort+201)
}

// byGoRun reports whether "go run" has built and started this program.
func byGoRun(executable string) bool {
	return slices.ContainsFunc(strings.Split(filepath.ToSlash(executable), "/"),
		func(part string) bool { return strings.HasPrefix(part, "go-build") })
}

// stopWithParent stops when the parent has gone: "go run" passes no signal on
// when it is told to end itself.
func stopWithParent(ctx context.Context, stop func()) {
	parent := os.Getppid()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for os.Getppid() == parent {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
	stop()
}

// selfCommand returns how this program was called, for the user to repeat.
func selfCommand(executable, arg0 string) string {
	if byGoRun(executable) {
		return "go run ./cmd/lockcluster"
	}
	return arg0
}
