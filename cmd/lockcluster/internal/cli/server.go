package cli

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/node"
)

func (a *app) serverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run one node",
		Long: fmt.Sprintf(`server runs one node. On SIGTERM or Ctrl-C it transfers leadership and finishes its
requests; a second signal stops it immediately. SIGHUP is ignored.

Every flag is also an environment variable (--node-id is LOCKCLUSTER_NODE_ID) and
a key in the --config file (node-id). Flags override the environment, which overrides
the file.

The file may also contain Atlantis's blocks "locks" and "enhanced-locking". Each of
their settings is also a flag and an ATLANTIS_… variable: see "lockcluster config
mapping". They initialize a new cluster; after that its replicated settings apply.

Exit codes: 0 stopped · 1 failed to start · 2 wrong usage · %d state diverged from
the other nodes · %d stuck · %d rejected a harmful request from another node ·
%d disk failure · %d restart required · %d removed from the cluster.`,
			halt.ExitCodeDiverged, halt.ExitCodeStuck, halt.ExitCodeHarmful, halt.ExitCodeStorage,
			halt.ExitCodeRestart, halt.ExitCodeRemoved),
		Example: `  lockcluster server --node-id n1 --data-dir /var/lib/lockcluster \
    --initial-cluster n1=10.0.0.1:7000,n2=10.0.0.2:7000,n3=10.0.0.3:7000 \
    --raft-addr 10.0.0.1:7000 --grpc-addr 10.0.0.1:7100 --insecure`,
		Args: args(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := config.Load(cmd.Flags(), a.environ)
			if err == nil {
				err = s.Complete()
			}
			if err == nil {
				err = node.Check(s)
			}
			if err != nil {
				return usagef("%w", err)
			}
			ctx, cancel := stopOnSignal(cmd.Context())
			defer cancel()
			return node.Run(ctx, s, a.Err)
		},
	}
	config.AddFlags(cmd.Flags())
	return cmd
}

// stopOnSignal returns a context that the first SIGTERM or Ctrl-C ends. The
// second one ends the process, as the shell expects it from a signal.
// SIGHUP and SIGPIPE are discarded: a service outlives its terminal and the reader of its log.
func stopOnSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGPIPE) // child processes would inherit Ignore
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-signals
		cancel()
		if s, ok := (<-signals).(syscall.Signal); ok {
			os.Exit(128 + int(s))
		}
	}()
	return ctx, cancel
}
