package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/dev"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const (
	clientTimeout = 10 * time.Second
	// refusedTimeout is how long a script waits for a cluster of which no node runs:
	// one that is just being started is found.
	refusedTimeout = 3 * time.Second
)

// Environment variables of the client commands; a flag wins over them.
const (
	endpointsEnv = "LOCKCLUSTER_ENDPOINTS"
	timeoutEnv   = "LOCKCLUSTER_TIMEOUT"
	keyFileEnv   = "LOCKCLUSTER_CLUSTER_KEY_FILE"
	tokenFileEnv = "LOCKCLUSTER_TOKEN_FILE"
	caFileEnv    = "LOCKCLUSTER_CA_FILE"
)

// clientFlags say where the cluster is and how long to wait for it.
type clientFlags struct {
	endpoints []string
	timeout   time.Duration
	set       func(name string) bool // nil: the program made these values, the environment does not change them
	fromEnv   bool                   // the endpoints
	// Who calls, if the cluster wants to know it. Each names a file.
	clusterKey, token, ca string
	// long marks a command that may take its time, a listing for example: the
	// timeout is then for the time without any progress.
	long bool
	// atGate marks a command whose timeout is how long requests may wait at the closed gate. The environment
	// says how long to wait for answers, which is something else.
	atGate bool
	// exact marks a command that reads stored values unchanged.
	exact bool
}

func (a *app) addClientFlags(fs *pflag.FlagSet, f *clientFlags) {
	fs.StringSliceVar(&f.endpoints, "endpoints", defaultEndpoints(),
		"gRPC `addresses` of nodes; one is enough ("+endpointsEnv+")")
	fs.DurationVar(&f.timeout, "timeout", clientTimeout, "request timeout ("+timeoutEnv+")")
	addKeyFlag(fs, &f.clusterKey)
	fs.StringVar(&f.token, "token-file", "", "`file` with the token to authenticate with ("+tokenFileEnv+")")
	fs.StringVar(&f.ca, "ca-file", "", "`file` with the CA certificates that verify the nodes, from \"lockcluster tls ca\" ("+caFileEnv+")")
	f.set = fs.Changed
}

// addKeyFlag adds the flag that names the cluster key.
func addKeyFlag(fs *pflag.FlagSet, file *string) {
	fs.StringVar(file, "cluster-key-file", "", "`file` with the cluster key, which grants full access ("+keyFileEnv+")")
}

// defaultEndpoints are where a node or "lockcluster dev" listens on this machine if it was
// not told otherwise.
func defaultEndpoints() []string {
	return append([]string{config.DefaultGRPCAddr()}, dev.GRPCAddrs(devBasePort, devNodes)...)
}

// complete takes what no flag says from the environment.
func (f *clientFlags) complete(environ []string) error {
	for _, entry := range environ {
		name, text, _ := strings.Cut(entry, "=")
		switch {
		case text == "" || f.set == nil:
		case name == endpointsEnv && !f.set("endpoints"):
			f.fromEnv = true
			f.endpoints = strings.Split(text, ",")
		case name == timeoutEnv && !f.set("timeout") && !f.atGate:
			d, err := time.ParseDuration(text)
			if err != nil {
				return usagef("%s=%q: want a duration, for example 10s", timeoutEnv, text)
			}
			f.timeout = d
		case name == keyFileEnv && !f.set("cluster-key-file"):
			f.clusterKey = text
		case name == tokenFileEnv && !f.set("token-file") && !f.set("cluster-key-file"):
			f.token = text
		case name == caFileEnv && !f.set("ca-file"):
			f.ca = text
		}
	}
	if f.token != "" && f.set != nil && f.set("ca-file") && !f.set("cluster-key-file") {
		f.clusterKey = "" // the nodes are known by what the flag names
	}
	if f.timeout <= 0 {
		return usagef("--timeout %s: give a time above 0", f.timeout)
	}
	var endpoints []string
	for _, e := range f.endpoints {
		if e = strings.TrimSpace(e); e != "" {
			endpoints = append(endpoints, e)
		}
	}
	f.endpoints = endpoints
	return nil
}

// connection is a client of the cluster, with what several commands need.
type connection struct{ *client.Client }

func (a *app) dial(ctx context.Context, f *clientFlags) (*connection, error) {
	if err := f.complete(a.environ); err != nil {
		return nil, err
	}
	refused := refusedTimeout
	if terminal(a.Err) {
		refused = 0 // a person sees the countdown, and may end it
	}
	cfg := client.Config{Endpoints: f.endpoints, Timeout: f.timeout, RefusedTimeout: refused, ExactValues: f.exact}
	if err := f.identify(&cfg); err != nil {
		return nil, err
	}
	a.warnExposed(f.clusterKey, f.token)
	c, err := client.New(cfg)
	if err != nil {
		return nil, usagef("--endpoints: %w", err)
	}
	return &connection{c}, nil
}

// withClient makes a command's function of one that needs a client. The
// context that it gets ends with --timeout and with Ctrl-C.
func (a *app) withClient(f *clientFlags, run func(ctx context.Context, c *connection, words []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, words []string) error {
		return a.call(cmd.Context(), f, 0, func(ctx context.Context, c *connection) error {
			defer a.countDown(f)()
			return run(ctx, c, words)
		})
	}
}

// clientCommand completes a command that calls the cluster: run gets a client, and the flags that say
// where the cluster is follow the command's own.
func (a *app) clientCommand(cmd *cobra.Command, run func(ctx context.Context, c *connection, words []string) error) *cobra.Command {
	return a.completeCommand(cmd, &clientFlags{}, run)
}

// longCommand is clientCommand for a command that may take its time, see [clientFlags].
func (a *app) longCommand(cmd *cobra.Command, run func(ctx context.Context, c *connection, words []string) error) *cobra.Command {
	return a.completeCommand(cmd, &clientFlags{long: true}, run)
}

func (a *app) completeCommand(cmd *cobra.Command, f *clientFlags, run func(ctx context.Context, c *connection, words []string) error) *cobra.Command {
	cmd.RunE = a.withClient(f, run)
	a.addClientFlags(cmd.Flags(), f)
	return cmd
}

// call connects to the cluster and calls run. The context of run ends with Ctrl-C and, unless f.long
// is set, after --timeout and extra. The error says why a call to the cluster was not answered.
func (a *app) call(ctx context.Context, f *clientFlags, extra time.Duration, run func(ctx context.Context, c *connection) error) error {
	ctx, stop := interruptible(ctx)
	defer stop()
	c, err := a.dial(ctx, f)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	if f.long {
		return f.explain(ctx, c, run(ctx, c))
	}
	limited, cancel := context.WithTimeout(ctx, f.timeout+extra)
	defer cancel()
	return f.explain(ctx, c, run(limited, c))
}

// waitedFor is how long a person waits for an answer before being told that there is none yet.
const waitedFor = time.Second

// countDown shows on a terminal that there is no answer yet, and how long the command goes
// on trying. The caller ends it.
func (a *app) countDown(f *clientFlags) (end func()) {
	if !terminal(a.Err) || f.long {
		return func() {}
	}
	begun, ended, gone := time.Now(), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(gone)
		tick := time.NewTicker(waitedFor)
		defer tick.Stop()
		for shown := false; ; {
			select {
			case <-ended:
				if shown {
					say(a.Err, "\r\x1b[K") // the line is not part of the answer
				}
				return
			case <-tick.C:
				shown = true
				left := max(0, f.timeout-time.Since(begun)).Round(time.Second)
				say(a.Err, "\r\x1b[Kno answer yet from %s; trying for another %s", strings.Join(f.endpoints, ", "), left)
			}
		}
	}()
	return func() {
		close(ended)
		<-gone
	}
}

// needLock returns the lock with that key text; that there is none is an error.
func (c *connection) needLock(ctx context.Context, namespace, text string) (*lockcluster.Lock, error) {
	if err := lockcluster.ValidateNamespace(namespace); err != nil {
		return nil, usagef("--namespace: %w", err)
	}
	if text == "" {
		return nil, badKey(text)
	}
	lock, _, err := c.GetLock(ctx, namespace, text)
	if err != nil {
		return nil, err
	}
	switch {
	case lock != nil:
		return lock, nil
	case strings.Count(text, "/") < 2:
		return nil, badKey(text)
	case strings.HasPrefix(text, redisPrefix):
		return nil, fmt.Errorf("%s is not locked; a KEY has no %q before it, that is for Redis", visible(text), redisPrefix)
	}
	return nil, fmt.Errorf("%s is not locked: \"lockcluster locks list%s\" shows what is", visible(text), namespaceFlag(namespace))
}

// diagnoseTimeout is how long to ask why a call was not answered: the command's
// own time may be over.
const diagnoseTimeout = 500 * time.Millisecond

// explain says in words what it means that a call was not answered.
func (f *clientFlags) explain(ctx context.Context, c *connection, err error) error {
	var unanswered *client.UnansweredError
	if !errors.As(err, &unanswered) || ctx.Err() != nil {
		return err
	}
	text, missing := "", ""
	if !unanswered.Reached {
		missing = unresolved(ctx, f.endpoints)
	}
	switch {
	case errors.Is(err, client.ErrTLS) && f.clusterKey+f.ca+f.token == "":
		text = "the nodes at " + strings.Join(f.endpoints, ", ") + " want to know who you are: give --cluster-key-file (" + keyFileEnv + "), " +
			"or --token-file (" + tokenFileEnv + ") with --ca-file (" + caFileEnv + "), which " + makesCA
	case errors.Is(err, client.ErrTLS):
		text = f.distrust(unanswered.Err)
	case !unanswered.Reached && slices.ContainsFunc(f.endpoints, otherProtocol):
		text = "no node answers at " + strings.Join(f.endpoints, ", ") + ": something answers there that is not lockcluster's gRPC; " +
			"the default gRPC port is 7100, of lockcluster dev 7101-7103: name the gRPC addresses of the nodes with --endpoints (" + endpointsEnv + ")"
	case missing != "":
		text = "no node answers: the name " + missing + " cannot be resolved; name the gRPC addresses of the nodes with --endpoints (" + endpointsEnv + ")"
	case !unanswered.Reached:
		text = "no node answers at " + strings.Join(f.endpoints, ", ")
		if !f.set("endpoints") && !f.fromEnv {
			text += " (the usual addresses on this machine, as none were given)"
		}
		text += ": is the cluster running? Start one with 'lockcluster dev', or name the gRPC addresses of its nodes with --endpoints (" + endpointsEnv + ")"
	case leaderless(ctx, c):
		text = "the nodes answer, but there is no leader: too few voters reach each other; see 'lockcluster cluster status'"
	default:
		if text = legacyAway(ctx, c); text == "" {
			return err
		}
	}
	if errors.Is(err, lockcluster.ErrOutcomeUnknown) {
		text += "; whether the change was made is not known: look before you repeat it"
	}
	return &explainedError{text, err}
}

// unresolved returns the first host among endpoints that does not exist.
func unresolved(ctx context.Context, endpoints []string) string {
	ctx, cancel := context.WithTimeout(ctx, diagnoseTimeout)
	defer cancel()
	for _, e := range endpoints {
		host, _, _ := net.SplitHostPort(e) // client.New has looked at it
		var missing *net.DNSError
		if _, err := net.DefaultResolver.LookupHost(ctx, host); errors.As(err, &missing) && missing.IsNotFound {
			return host
		}
	}
	return ""
}

// http2Hello is how a client of gRPC begins: HTTP/2's preface and empty settings.
const http2Hello = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// otherProtocol reports whether something is at an address that speaks no HTTP/2. What
// says nothing may be a node that is stuck.
func otherProtocol(addr string) bool {
	conn, err := net.DialTimeout("tcp", addr, diagnoseTimeout)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(diagnoseTimeout)) // never fails on TCP
	if _, err := io.WriteString(conn, http2Hello); err != nil {
		return false
	}
	var frame [4]byte // its length and its type: settings are 4
	_, err = io.ReadFull(conn, frame[:])
	return err == nil && frame[3] != 4
}

// leaderless asks any node whether it knows of no leader.
func leaderless(ctx context.Context, c *connection) bool {
	ctx, cancel := context.WithTimeout(ctx, 4*diagnoseTimeout) // the first node that is asked may be the one that is away
	defer cancel()
	s, err := c.Status(ctx, true)
	return err == nil && s.Leader == "" && len(s.Members) != 1 // a single process says itself what is wrong
}

// legacyAway says that the legacy system decides and does not answer, if that is so.
func legacyAway(ctx context.Context, c *connection) string {
	ctx, cancel := context.WithTimeout(ctx, 4*diagnoseTimeout)
	defer cancel()
	s, err := c.migrationStatus(ctx)
	if err != nil || s.Legacy.Kind == "" || s.Legacy.Reachable || s.ActiveSystem == lockcluster.SystemEnhanced.String() {
		return ""
	}
	where := s.Legacy.Kind
	if s.Legacy.Host != "" {
		where += " on node " + s.Legacy.Host
	}
	return "the legacy system (" + where + ") decides about this and does not answer: bring it back; 'lockcluster migration status' says what is wrong"
}

// explainedError has a text for a person instead of its cause's.
type explainedError struct {
	text string
	err  error
}

func (e *explainedError) Error() string { return e.text }
func (e *explainedError) Unwrap() error { return e.err }
