package cli

import (
	"context"
	"io"
	"os"
	"sync"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/buildinfo"
)

// Streams are a command's standard streams.
type Streams struct {
	In  io.Reader
	Out io.Writer
	Err io.Writer
}

// app is what the commands share.
type app struct {
	Streams
	environ   []string // as os.Environ gives it
	arguments []string
	output    string // --output
}

// Main runs the command line and returns the exit code.
func Main(arguments []string, streams Streams) int {
	return run(context.Background(), arguments, streams, os.Environ())
}

func run(ctx context.Context, arguments []string, streams Streams, environ []string) int {
	a := &app{Streams: streams, environ: environ, arguments: arguments}
	root := a.root() // commands take theirs from cobra
	root.SetArgs(arguments)
	root.SetIn(streams.In)
	root.SetOut(streams.Out)
	root.SetErr(streams.Err)
	code, text := exitCode(root.ExecuteContext(ctx))
	if auth.HasSecret(text) {
		text += "; that is a secret itself: give the name of a file that has it, and exchange it if others can read this"
	}
	if text != "" {
		say(streams.Err, "lockcluster: %s\n", text)
	}
	return code
}

// showInOurOrder keeps cobra from sorting the commands in a help. That is a
// setting of the whole process: two command lines may run beside each other.
var showInOurOrder = sync.OnceFunc(func() { cobra.EnableCommandSorting = false })

func (a *app) root() *cobra.Command {
	showInOurOrder()
	root := &cobra.Command{
		Use:   "lockcluster",
		Short: "A replicated lock service for Atlantis",
		Long: `lockcluster replicates Atlantis's locks, so that they survive a node failure and are
never granted twice. Its agent runs an unmodified Atlantis as one of several
replicas; a single Atlantis can also use any node as its Redis.

Start here:  lockcluster dev        three nodes on this machine

Exit codes:  ` + exitLine() + `
             ("lockcluster help exit-codes")`,
		Version:           buildinfo.Get().String(),
		SilenceUsage:      true,
		SilenceErrors:     true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: true},
		PersistentPreRunE: func(*cobra.Command, []string) error { return a.checkOutput() },
	}
	root.PersistentFlags().StringVarP(&a.output, "output", "o", outputTable, "output format: table or json")
	root.SetVersionTemplate("lockcluster {{.Version}}\n")
	root.SetFlagErrorFunc(a.flagError)
	group(root,
		a.devCommand(),
		a.serverCommand(),
		a.agentCommand(),
		a.agentInitCommand(),
		a.replicasCommand(),
		a.pullsCommand(),
		a.clusterCommand(),
		a.locksCommand(),
		a.importCommand(),
		a.migrationCommand(),
		a.configCommand(),
		a.exportCommand(),
		a.userCommand(),
		a.auditCommand(),
		a.keygenCommand(),
		a.tlsCommand(),
		a.versionCommand(),
		exitCodesCommand(),
	)
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		if c.Name() == "completion" { // cobra's own: a shell that it does not know is no success
			group(c)
		}
	}
	return root
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  args(0, 0),
		RunE: func(*cobra.Command, []string) error {
			info := buildinfo.Get()
			return a.printText(info, "lockcluster %s\n", info)
		},
	}
}
