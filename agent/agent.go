// Package agent runs an unmodified Atlantis as one of several replicas, any of which may die.
//
// An agent is the parent of one Atlantis and a client of the cluster. Its parts are under internal:
//
//	child    Atlantis's settings, directories and process
//	front    the Redis server that Atlantis connects to
//	web      the HTTP port: webhooks, pages, API
//	forge    the webhooks and comments of each forge
//	vcs      the forges' APIs: notices, failed checks, whether a pull request is open
//	ledger   replicas, owners, inbox and states in the cluster
//	rules    delivery, takeover, re-planning and the queue, as a pure state machine
//	owner    claims pull requests and executes the rules
//	archive  a pull request's files as an archive
//	space    disk space for plans and archives
//	carry    archives between agents
//	peer     connections between agents
//
// docs/HIGH-AVAILABILITY.md describes what it promises, and DESIGN.md how.
package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"regexp"
	"strconv"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/front"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Defaults of a [Config].
const (
	DefaultGrace       = 10 * time.Second
	DefaultStopTimeout = time.Hour
	DefaultArchiveMiB  = 2 << 10
	DefaultArchivesMiB = 20 << 10
	defaultPort        = 4141 // Atlantis's
)

const (
	graceMin = 2 * time.Second
	// tryTimeout lets a Redis command try a second node before it must be answered.
	tryTimeout = time.Second
	// flushTimeout is how long a stopping agent waits for uncommitted writes and open requests.
	flushTimeout = 10 * time.Second
)

// Cluster says where Atlantis's locks are kept.
type Cluster struct {
	Client    client.Config // the endpoints may be load balancers
	Namespace string        // empty: the default namespace
	// RedactStoredCredentials removes the forge token from the URLs in what Atlantis stores.
	RedactStoredCredentials bool
}

// Config configures [Run]. An error about it matches [lockcluster.ErrInvalid].
type Config struct {
	Cluster
	Command     []string // "atlantis", "server" and its flags
	Environ     []string
	Name        string        // unique among the replicas
	Listen      string        // empty: Atlantis's port on all interfaces
	Advertise   string        // where other agents connect; empty: derived from Listen and the route to the cluster
	Grace       time.Duration // how long this replica may be silent before others take over
	StopTimeout time.Duration // how long running commands may take after ctx has ended
	StopDelay   time.Duration // how long the port stays open after ctx has ended, at least; 0: no delay
	Adopt       bool          // keep the plans that an Atlantis without an agent has left in the data directory
	Log         *slog.Logger
	// ArchiveMiB limits the copy of one pull request's files, or of one provider. ArchivesMiB limits all copies together.
	ArchiveMiB, ArchivesMiB int
	// PriorityLabels gives the priority in the queues to pull requests with these labels. The highest counts.
	PriorityLabels map[string]lockcluster.Priority
	// KeepClosedLocks stops all replicas from asking the forge for closed pull requests and releasing their locks.
	KeepClosedLocks bool
	// ForceJoin admits a new replica whose Atlantis URL, executable name or status name differs from the namespace's.
	ForceJoin bool
}

func invalid(format string, args ...any) error { return configError{fmt.Errorf(format, args...)} }

// configError matches [lockcluster.ErrInvalid] without quoting it.
type configError struct{ error }

func (configError) Is(target error) bool { return target == lockcluster.ErrInvalid }

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$`)

// complete checks the configuration and fills in the defaults.
func (c *Config) complete(settings child.Settings) error {
	c.Grace, c.StopTimeout = cmp.Or(c.Grace, DefaultGrace), cmp.Or(c.StopTimeout, DefaultStopTimeout)
	c.ArchiveMiB, c.ArchivesMiB = cmp.Or(c.ArchiveMiB, DefaultArchiveMiB), cmp.Or(c.ArchivesMiB, DefaultArchivesMiB)
	c.Listen = cmp.Or(c.Listen, ":"+strconv.Itoa(cmp.Or(settings.Port, defaultPort)))
	_, port, err := net.SplitHostPort(c.Listen)
	switch {
	case !validName.MatchString(c.Name):
		return invalid("--name %q: use 1 to 128 letters, digits, '.', '_' and '-'", c.Name)
	case c.Grace < graceMin:
		return invalid("--grace %s: use at least %s", c.Grace, graceMin)
	case c.StopDelay < 0:
		return invalid("--stop-delay %s: use 0 or a positive duration", c.StopDelay)
	case c.StopTimeout < 0:
		return invalid("--stop-timeout %s: use a positive duration", c.StopTimeout)
	case min(c.ArchiveMiB, c.ArchivesMiB) < 0 || max(c.ArchiveMiB, c.ArchivesMiB) > math.MaxInt32:
		return invalid("--archive-mib and --archives-mib: use positive numbers of MiB")
	case err != nil:
		return invalid("--listen %q: use HOST:PORT or :PORT", c.Listen)
	case settings.Port != 0 && port != strconv.Itoa(settings.Port):
		return invalid("--listen %s conflicts with Atlantis's port %d: the agent serves that port in Atlantis's place, so set only one", c.Listen, settings.Port)
	}
	if host, _, err := net.SplitHostPort(c.Advertise); c.Advertise != "" && (err != nil || host == "") {
		return invalid("--advertise %q: use HOST:PORT", c.Advertise)
	}
	return nil
}

// connect returns the store of a cluster, without waiting for it.
func (c Cluster) connect() (*ledger.Store, error) {
	namespace := cmp.Or(c.Namespace, lockcluster.DefaultNamespace)
	if lockcluster.ValidateNamespace(namespace) != nil || lockcluster.IsAgentNamespace(namespace) {
		return nil, invalid("--namespace %q: use 1 to 64 letters, digits, '.', '_' and '-'", namespace)
	}
	c.Client.ExactValues, c.Client.FixedEndpoints, c.Client.TryTimeout = true, true, tryTimeout
	connected, err := client.New(c.Client)
	return &ledger.Store{Client: connected, Namespace: namespace}, err
}

// ServeRedis serves only the Redis front, for one Atlantis that the agent does not supervise, until ctx ends. It
// closes the listener. The password may be empty.
func ServeRedis(ctx context.Context, cluster Cluster, l net.Listener, password string, log *slog.Logger) error {
	defer l.Close()
	store, err := cluster.connect()
	if err != nil {
		return err
	}
	defer store.Client.Close()
	if err := awaitCluster(ctx, log, func() error {
		_, _, err := store.Client.GetDocument(ctx, store.Namespace, "probe") // any valid key
		return err
	}); err != nil {
		return ignoreStop(ctx, err)
	}
	retries, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	f := front.New(retries, front.Config{Store: store, Password: password, Redact: cluster.RedactStoredCredentials, Log: log})
	log.Info("serving Redis", "address", l.Addr().String())
	f.Serve(ctx, l)
	return flush(f)
}

// flush waits for the writes that the cluster has not confirmed yet.
func flush(f *front.Front) error {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	for f.Backlog() > 0 {
		if !ledger.Sleep(ctx, startPoll) {
			return fmt.Errorf("stopped with %d writes that the cluster has not confirmed: the log names their keys", f.Backlog())
		}
	}
	return nil
}

// awaitCluster repeats a call while the cluster is unreachable or being upgraded, and fails if it rejects the agent.
func awaitCluster(ctx context.Context, log *slog.Logger, call func() error) error {
	for {
		err := call()
		switch {
		case err == nil || ctx.Err() != nil || errors.Is(err, ledger.ErrRival) || errors.Is(err, ledger.ErrOtherInstallation):
			return err
		case errors.Is(err, client.ErrTLS), errors.Is(err, lockcluster.ErrUnauthenticated), errors.Is(err, lockcluster.ErrDenied):
			return fmt.Errorf("the cluster rejects the agent: give --ca-file, and --token-file with a token of role client for this namespace: %w", err)
		case errors.Is(err, lockcluster.ErrUnimplemented), errors.Is(err, lockcluster.ErrInvalid):
			return fmt.Errorf("the cluster does not support agents: %w: upgrade all nodes", err)
		}
		log.Warn("waiting for the cluster", "error", err)
		ledger.Sleep(ctx, time.Second)
	}
}

// ignoreStop drops the error of a start that was interrupted by the request to stop.
func ignoreStop(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		err = nil
	}
	return err
}
