package agent

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/lockcluster/lockcluster/agent/internal/archive"
	"github.com/lockcluster/lockcluster/agent/internal/carry"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/front"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/owner"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
	"github.com/lockcluster/lockcluster/internal/reload"
)

const (
	startPoll = 50 * time.Millisecond
	// startTimeout allows for Atlantis to download Terraform.
	startTimeout = 10 * time.Minute
)

// replica is a running agent.
type replica struct {
	Config
	settings     child.Settings
	membership   child.Membership
	certificate  func() tls.Certificate // for users, or nil
	listener     net.Listener
	registry     *prometheus.Registry
	archives     *archive.Store
	peers        *peer.Network
	manager      *owner.Manager
	registration *ledger.Registration
	front        *front.Front
	process      *child.Process
	atlantis     *child.Client
	tasks        sync.WaitGroup
}

// Run starts Atlantis and serves until ctx ends. It then hands its pull requests to other replicas, lets running
// commands finish, and stops Atlantis. If Atlantis exits by itself, Run returns an error; start it again.
//
// Atlantis's parent is a second process of the calling program, which never reaches main. As process 1, the caller reaps
// all its children, so it must start no other programs.
func Run(ctx context.Context, cfg Config) error {
	settings, err := child.ReadSettings(cfg.Command, cfg.Environ)
	if err != nil {
		return configError{err}
	}
	if err := cfg.complete(settings); err != nil {
		return err
	}
	cfg.Log = cmp.Or(cfg.Log, slog.Default()).With("replica", cfg.Name)
	r := &replica{Config: cfg, settings: settings, registry: prometheus.NewRegistry()}
	r.registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{Namespace: "lockcluster_agent"}))
	if settings.CertFile != "" {
		files := &reload.Files[tls.Certificate]{
			Paths: []string{settings.CertFile, settings.KeyFile}, Log: r.Log,
			Parse: func(texts [][]byte) (tls.Certificate, error) { return tls.X509KeyPair(texts[0], texts[1]) },
		}
		if _, err := files.Get(); err != nil {
			return invalid("load Atlantis's --ssl-cert-file and --ssl-key-file: %w", err)
		}
		r.certificate = files.Current
	}
	store, err := cfg.connect()
	if err != nil {
		return err
	}
	defer store.Client.Close()
	r.membership, err = child.OpenMembership(settings.DataDir)
	if err != nil {
		return fmt.Errorf("open Atlantis's directories: %w", err)
	}
	disk, err := child.OpenDisk(ctx, settings, r.Log)
	if err != nil {
		return ignoreStop(ctx, err)
	}
	defer disk.Close()
	limits := archive.Limits{MaxArchive: int64(r.ArchiveMiB) << 20, MaxTotal: int64(r.ArchivesMiB) << 20}
	if r.archives, err = archive.Open(settings.DataDir, settings.PlanDir, limits, archive.WithCredentials(r.cloneCredentials)); err != nil {
		return err
	}
	defer r.archives.Close()
	if r.listener, err = net.Listen("tcp", r.Listen); err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	defer r.listener.Close()

	// The parts outlive ctx: Atlantis needs them to finish its commands.
	alive, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer r.tasks.Wait()
	defer stop()
	if err := r.start(ctx, alive, store, disk); err != nil {
		if r.process != nil {
			r.process.KillAll()
		}
		return ignoreStop(ctx, err)
	}
	return r.serve(ctx, alive)
}

// start joins the cluster and starts Atlantis.
func (r *replica) start(ctx, alive context.Context, store *ledger.Store, disk *child.Disk) (err error) {
	mirror := ledger.NewMirror()
	if r.peers, err = peer.New(mirror.Replicas); err != nil {
		return err
	}
	self := ledger.Replica{
		Name: r.Name, Boot: rand.Text(), PublicKey: r.peers.PublicKey, Started: time.Now(), Level: ledger.Level, KeepClosed: r.KeepClosedLocks,
		Disks: disk.IDs(), Paths: strings.TrimSpace(r.settings.DataDir + " " + r.settings.PlanDir),
	}
	if err := awaitCluster(ctx, r.Log, func() (err error) {
		self.Address = r.address()
		r.registration, err = store.Admit(ctx, self, r.Grace)
		return err
	}); err != nil {
		return err
	}
	if err := r.enroll(ctx, store); err != nil {
		return err
	}
	r.watchSpace(alive)
	r.settings.VCS.URL = cmp.Or(r.settings.VCS.URL, r.defaultURL())
	r.manager = owner.New(owner.Config{
		Store: store, Mirror: mirror, Self: self, Grace: r.Grace, Disk: disk, Settings: r.settings, Metrics: owner.NewMetrics(r.registry), Log: r.Log,
		Carrier: carry.New(r.archives, self, mirror, r.peers), PriorityLabels: r.PriorityLabels, VCS: vcs.New(r.settings.VCS, r.registry),
	})
	if !r.manager.VCS.Usable() {
		r.Log.Warn("cannot read Atlantis's forge credentials or allowlist: notices appear as unknown commands, no check is corrected " +
			"and a lost close keeps its locks: set them for the agent, not in a wrapper of Atlantis")
	}
	version, err := r.startAtlantis(ctx, alive)
	if err != nil {
		return err
	}
	if err := awaitCluster(ctx, r.Log, func() error {
		return r.registration.Renew(ctx, func(self *ledger.Replica) { self.Version = version })
	}); err != nil {
		return err
	}
	r.manager.Self.Version = version
	r.tasks.Go(func() { mirror.Follow(alive, store) })
	view, _ := store.View(ctx) // only for the warning
	for _, other := range view.Replicas {
		if other.Paths != self.Paths {
			r.Log.Warn("another replica's data directory has a different path: pull requests that move between the two are planned again",
				"other", other.Name, "its_path", other.Paths, "this_path", self.Paths)
		}
	}
	return nil
}

// startAtlantis starts the Redis front and Atlantis, and returns Atlantis's version.
func (r *replica) startAtlantis(ctx, alive context.Context) (version string, err error) {
	loopback, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	password := rand.Text()
	r.front = front.New(alive, front.Config{Store: r.manager.Store, Owners: r.manager, Password: password, Redact: r.RedactStoredCredentials, Log: r.Log})
	r.tasks.Go(func() { r.front.Serve(alive, loopback) })
	r.process, err = child.Start(child.Launch{
		Command: r.Command, Environ: r.Environ, Settings: r.settings, URL: r.defaultURL(),
		RedisAddr: loopback.Addr().String(), RedisPassword: password, Disk: r.manager.Disk, StopTimeout: r.StopTimeout,
	})
	if err != nil {
		return "", err
	}
	r.atlantis = child.NewClient(r.process.Addr())
	r.manager.Attach(r.atlantis, r.process)
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		status, err := r.atlantis.Status(ctx)
		if err == nil {
			return r.checkAtlantis(ctx, status)
		}
		select {
		case <-r.process.Exited():
			return "", fmt.Errorf("start Atlantis: %w: its output above says why", cmp.Or(r.process.ExitError(), errors.New("it has exited")))
		case <-ctx.Done():
			return "", fmt.Errorf("start Atlantis: no response within %s: %w", startTimeout, err)
		case <-time.After(startPoll):
		}
	}
}

func (r *replica) cloneCredentials(host string) (string, error) {
	return r.manager.CloneCredentials(host)
}

func (r *replica) port() string { return strconv.Itoa(r.listener.Addr().(*net.TCPAddr).Port) }

// defaultURL is Atlantis's own default, with the agent's port.
func (r *replica) defaultURL() string {
	host, _ := os.Hostname()
	if r.certificate != nil {
		return "https://" + net.JoinHostPort(host, r.port())
	}
	return "http://" + net.JoinHostPort(host, r.port())
}

// address returns where other agents connect: the listener's own address, else this machine's on the route to a
// node, else its host name.
func (r *replica) address() string {
	if bound := r.listener.Addr().(*net.TCPAddr); r.Advertise != "" || !bound.IP.IsUnspecified() {
		return cmp.Or(r.Advertise, bound.String())
	}
	for _, endpoint := range r.Client.Endpoints {
		route, err := net.DialTimeout("udp", endpoint, tryTimeout) // sends nothing
		if err != nil {
			continue
		}
		ip := route.LocalAddr().(*net.UDPAddr).IP
		if _ = route.Close(); !ip.IsLoopback() {
			return net.JoinHostPort(ip.String(), r.port())
		}
	}
	host, _ := os.Hostname()
	return net.JoinHostPort(host, r.port())
}

func (r *replica) adopt(ctx context.Context) error {
	if r.Adopt {
		return r.manager.Adopt(ctx)
	}
	if unmarked, _ := owner.Unmarked(r.manager.Disk); len(unmarked) > 0 {
		r.Log.Warn("the data directory has pull requests from before the agent: without \"lockcluster import\" their locks are not held, and without --adopt they need new plans",
			"pulls", len(unmarked))
	}
	return nil
}

// heartbeat renews the replica's record while Atlantis responds, so that a frozen Atlantis loses its pull requests too.
func (r *replica) heartbeat(ctx context.Context) error {
	interval := min(ledger.HeartbeatMax, r.Grace/5)
	for healthy := true; ledger.Sleep(ctx, interval); {
		err := errors.New("no response from Atlantis")
		if r.manager.Responsive() {
			limited, cancel := context.WithTimeout(ctx, 2*tryTimeout)
			err = r.registration.Renew(limited, nil)
			cancel()
		}
		switch {
		case errors.Is(err, ledger.ErrRival):
			return err
		case err != nil && healthy && ctx.Err() == nil:
			r.Log.Warn("suspended: cannot renew the replica's record", "error", err)
		case err == nil && !healthy:
			r.Log.Info("resumed")
		}
		healthy = err == nil
	}
	return nil
}
