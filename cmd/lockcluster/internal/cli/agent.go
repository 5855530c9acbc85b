package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/loglimit"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// defaultStopDelay covers a load balancer that needs two failed checks, 5 s apart.
const defaultStopDelay = 15 * time.Second

// agentFlags are the flags of the agent command.
type agentFlags struct {
	agent.Config
	cluster                 clientFlags
	labels                  []string
	redisOnly               bool
	redisAddr, passwordFile string
}

func (a *app) agentCommand() *cobra.Command {
	var f agentFlags
	cmd := &cobra.Command{
		Use:   "agent [flags] -- atlantis server [its flags]",
		Short: "Run Atlantis as one of several replicas",
		Long: `agent starts an unmodified Atlantis and serves its port. Run one agent for each
replica, each with its own data directory, behind any load balancer. Every pull
request has one owner; if that replica fails, another takes over.

The agent reads Atlantis's flags, environment and config file, and sets its port
and Redis settings. On SIGTERM it hands over its pull requests and waits for
running commands. It exits with status 1 if Atlantis exits: have it restarted.`,
		Example: `  lockcluster agent --endpoints locks:7100 -- atlantis server --config atlantis.yaml
  lockcluster agent --endpoints locks:7100 --redis-only --redis-addr 127.0.0.1:6379`,
		RunE: func(cmd *cobra.Command, words []string) error {
			if err := f.check(cmd, words); err != nil {
				return err
			}
			ctx, stop := drainOnSignal(cmd.Context())
			defer stop()
			err := a.runAgent(ctx, &f, words)
			if errors.Is(err, lockcluster.ErrInvalid) {
				return usagef("%w", err)
			} else if err != nil {
				return errors.New(err.Error()) // exit status 1, whatever the cause
			}
			return nil
		},
	}
	fs := cmd.Flags()
	fs.SortFlags = false
	fs.SetInterspersed(false)
	fs.StringVar(&f.Name, "name", "", "`name` of this replica (default: the host name)")
	fs.StringVar(&f.Listen, "listen", "", "`address` for webhooks, users and other agents (default: Atlantis's port, :4141)")
	fs.StringVar(&f.Advertise, "advertise", "", "`address` at which other agents reach this one (default: detected)")
	fs.DurationVar(&f.Grace, "grace", agent.DefaultGrace, "how long this replica may be silent before others take over")
	fs.DurationVar(&f.StopTimeout, "stop-timeout", agent.DefaultStopTimeout, "how long running commands may take after SIGTERM")
	fs.DurationVar(&f.StopDelay, "stop-delay", defaultStopDelay, "how long webhooks are still accepted after SIGTERM, for a load balancer to notice")
	fs.BoolVar(&f.Adopt, "adopt", false, "keep the plans that Atlantis made in this data directory without an agent")
	fs.BoolVar(&f.ForceJoin, "force-join", false, "join although Atlantis's URL, executable name or status name differs from the namespace's")
	fs.IntVar(&f.ArchiveMiB, "archive-mib", agent.DefaultArchiveMiB, "largest copy of a pull request's files or of a provider, in `MiB`")
	fs.IntVar(&f.ArchivesMiB, "archives-mib", agent.DefaultArchivesMiB, "disk space for all copies on this replica, in `MiB`")
	fs.StringArrayVar(&f.labels, "priority-label", nil, "`LABEL=PRIORITY` queues pull requests with that label as low, high or critical; repeatable")
	fs.BoolVar(&f.KeepClosedLocks, "keep-closed-locks", false, "do not poll the forge to release the locks of closed pull requests; affects all replicas")
	fs.BoolVar(&f.RedactStoredCredentials, "redact-stored-credentials", false, "remove the forge token from the URLs that Atlantis stores")
	fs.BoolVar(&f.redisOnly, "redis-only", false, "serve only Redis, as a sidecar of a single Atlantis")
	fs.StringVar(&f.redisAddr, "redis-addr", "127.0.0.1:6379", "`address` to serve with --redis-only")
	fs.StringVar(&f.passwordFile, "redis-password-file", "", "`file` with the password for --redis-only; required unless on loopback")
	addNamespace(fs, &f.Namespace)
	a.addClientFlags(fs, &f.cluster)
	return cmd
}

// check rejects what the selected mode would ignore, and parses the labels.
func (f *agentFlags) check(cmd *cobra.Command, words []string) error {
	ignored, mode := []string{"redis-addr", "redis-password-file"}, "needs --redis-only"
	switch {
	case f.redisOnly && len(words) > 0:
		return usagef("--redis-only starts no Atlantis: remove the command, or the flag")
	case f.redisOnly:
		ignored, mode = []string{"name", "listen", "advertise", "grace", "stop-timeout", "stop-delay", "adopt", "force-join", "archive-mib", "archives-mib", "priority-label", "keep-closed-locks"},
			"has no effect with --redis-only"
	case len(words) == 0:
		return usagef("give Atlantis's command after the flags: lockcluster agent --endpoints HOST:PORT -- atlantis server FLAGS")
	}
	for _, name := range ignored {
		if cmd.Flags().Changed(name) {
			return usagef("--%s %s", name, mode)
		}
	}
	f.PriorityLabels = map[string]lockcluster.Priority{}
	for _, pair := range f.labels {
		at := strings.LastIndex(pair, "=")
		priority, err := lockcluster.ParsePriority(pair[at+1:])
		if at <= 0 || err != nil {
			return usagef("--priority-label %q: use LABEL=PRIORITY with low, normal, high or critical, for example hotfix=high", pair)
		}
		f.PriorityLabels[pair[:at]] = priority
	}
	return nil
}

func (a *app) runAgent(ctx context.Context, f *agentFlags, command []string) (err error) {
	if err := f.cluster.complete(a.environ); err != nil {
		return err
	}
	f.Client = client.Config{Endpoints: f.cluster.endpoints, Timeout: f.cluster.timeout}
	if err := f.cluster.identify(&f.Client); err != nil {
		return err
	}
	a.warnExposed(f.cluster.clusterKey, f.cluster.token, f.passwordFile)
	log := loglimit.New(slog.NewJSONHandler(a.Err, nil))
	defer log.End()
	f.Log = slog.New(log).With("component", "lockcluster-agent")
	if err := f.followCA(); err != nil {
		return usagef("--ca-file: %w", err)
	}
	defer f.followToken()()
	if f.redisOnly {
		return f.serveRedis(ctx)
	}
	if f.Name == "" {
		if f.Name, err = os.Hostname(); err != nil {
			return fmt.Errorf("read the host name: %w: set --name", err)
		}
	}
	f.Command, f.Environ = command, a.environ
	return agent.Run(ctx, f.Config)
}

func (f *agentFlags) serveRedis(ctx context.Context) (err error) {
	password := ""
	if f.passwordFile != "" {
		if password, err = readSecret(f.passwordFile, "write the password into it"); err != nil {
			return usagef("--redis-password-file: %w", err)
		}
	}
	l, err := net.Listen("tcp", f.redisAddr)
	if err != nil {
		return fmt.Errorf("--redis-addr: %w", err)
	}
	if password == "" && !l.Addr().(*net.TCPAddr).IP.IsLoopback() {
		_ = l.Close()
		return usagef("--redis-addr %s is open to other machines: use 127.0.0.1, or set --redis-password-file", f.redisAddr)
	}
	return agent.ServeRedis(ctx, f.Cluster, l, password, f.Log)
}
