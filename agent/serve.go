package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/web"
)

const (
	// Limits of the HTTP port.
	connectionsMax = 4096
	headerTimeout  = 10 * time.Second
	idleTimeout    = 2 * time.Minute
)

// serve runs the replica until it must stop, and stops it.
func (r *replica) serve(ctx, alive context.Context) error {
	working, stopWork := context.WithCancel(alive)
	defer stopWork()
	var work sync.WaitGroup
	rival := make(chan error, 1)
	work.Go(func() { rival <- r.heartbeat(working) })
	work.Go(func() { r.manager.WatchAtlantis(working) })
	err := r.adopt(ctx)
	server := &http.Server{
		Handler:           web.New(web.Config{Manager: r.manager, Atlantis: r.atlantis, Peers: r.peers, ClusterTLS: r.Client.TLS, Registry: r.registry}),
		ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, ErrorLog: slog.NewLogLogger(r.Log.Handler(), slog.LevelDebug),
	}
	defer server.Close()
	if err == nil {
		work.Go(func() { r.manager.Run(working) })
		go func() {
			_ = server.Serve(r.peers.Listen(netutil.LimitListener(r.listener, connectionsMax), r.certificate))
		}()
		r.Log.Info("serving Atlantis", "listen", r.listener.Addr().String(), "advertise", r.manager.Self.Address, "atlantis_pid", r.process.PID())
		select {
		case <-ctx.Done():
		case <-r.process.Exited():
		case err = <-rival:
		}
	}
	patience, cancel := context.WithTimeout(alive, r.StopTimeout)
	defer cancel()
	if err == nil {
		r.drain(patience)
	}
	select {
	case <-r.process.Exited():
		err = fmt.Errorf("the Atlantis process has exited: %w", cmp.Or(r.process.ExitError(), errors.New("exit status 0")))
	default:
	}
	applying := r.manager.Applying()
	stopWork()
	work.Wait()
	return cmp.Or(err, r.stop(patience, server, applying))
}

// drain hands over all pull requests, each when its commands have finished. It gives up if Atlantis exits.
func (r *replica) drain(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	select {
	case <-r.process.Exited():
		return
	default:
	}
	go func() {
		select {
		case <-r.process.Exited():
			cancel()
		case <-ctx.Done():
		}
	}()
	r.Log.Info("stopping: handing over the pull requests")
	r.manager.Stop()
	announce, stop := context.WithTimeout(ctx, 2*tryTimeout)
	_ = r.registration.Renew(announce, func(self *ledger.Replica) { self.Stopping = true }) // the heartbeat repeats it
	stop()
	r.manager.Drain(ctx)
}

// stop leaves the cluster and ends Atlantis. An apply that Atlantis has left behind is given time to write its state.
func (r *replica) stop(patience context.Context, server *http.Server, applying bool) error {
	brief, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	leave, stop := context.WithTimeout(brief, 2*tryTimeout)
	_ = r.registration.Remove(leave) // otherwise it expires
	stop()
	_ = server.Shutdown(brief)
	r.process.Terminate()
	var err error
	select {
	case <-r.process.Exited():
	case <-patience.Done():
		err = fmt.Errorf("killed Atlantis: its commands did not finish within --stop-timeout %s", r.StopTimeout)
	}
	if applying && err == nil {
		r.Log.Warn("waiting for the Terraform process that Atlantis has left")
		select {
		case <-r.process.Orphaned():
		case <-patience.Done():
		}
	}
	r.process.KillAll()
	return cmp.Or(err, flush(r.front))
}
