package agent

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/web"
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
		Handler:  web.New(web.Config{Manager: r.manager, Atlantis: r.atlantis, Peers: r.peers, ClusterTLS: r.clusterTLS(), Registry: r.registry}).Closing(),
		ErrorLog: slog.NewLogLogger(r.Log.Handler(), slog.LevelDebug),
	}
	defer server.Close()
	if err == nil {
		work.Go(func() { r.manager.Run(working) })
		listener := r.peers.Listen(server, r.listener, r.certificate)
		go func() { _ = server.Serve(listener) }()
		r.Log.Info("serving Atlantis", "listen", r.listener.Addr().String(), "advertise", r.manager.Self.Address, "atlantis_pid", r.process.PID())
		select {
		case <-ctx.Done():
		case <-r.process.Exited():
		case err = <-rival:
		}
	}
	deadline, portCloses := time.Now().Add(r.StopTimeout), time.Now()
	if err == nil && ctx.Err() != nil {
		portCloses = portCloses.Add(r.StopDelay)
		r.Log.Info("stopping: handing over the pull requests, each after its commands; further signals are ignored",
			"stop_delay", r.StopDelay.String(), "stop_timeout", r.StopTimeout.String())
		r.drain(alive, deadline)
	}
	// The replica stays registered meanwhile, or the others would refuse the requests that it passes on.
	delay := max(0, time.Until(portCloses))
	select {
	case <-time.After(delay):
	case <-r.process.Exited():
	}
	patience, cancel := context.WithDeadline(alive, deadline.Add(delay))
	defer cancel()
	select {
	case <-r.process.Exited():
		if ctx.Err() == nil || r.process.ExitError() != nil { // a supervisor may have signalled Atlantis too
			err = fmt.Errorf("the Atlantis process has exited: %w", cmp.Or(r.process.ExitError(), errors.New("exit status 0")))
		}
	default:
	}
	applying := r.manager.Applying()
	stopWork()
	work.Wait()
	return cmp.Or(err, r.stop(patience, server, portCloses, applying))
}

// clusterTLS returns the source of the TLS configuration for the nodes, or nil if the cluster is not secured.
func (r *replica) clusterTLS() func() *tls.Config {
	if r.Client.CurrentTLS != nil || r.Client.TLS == nil {
		return r.Client.CurrentTLS
	}
	return func() *tls.Config { return r.Client.TLS }
}

// drain hands over all pull requests, each when its commands have finished. It gives up if Atlantis exits.
func (r *replica) drain(ctx context.Context, deadline time.Time) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	go func() {
		select {
		case <-r.process.Exited():
			cancel()
		case <-ctx.Done():
		}
	}()
	r.manager.Stop()
	announce, stop := context.WithTimeout(ctx, 2*tryTimeout)
	_ = r.registration.Renew(announce, func(self *ledger.Replica) { self.Stopping = true }) // the heartbeat repeats it
	stop()
	r.manager.Drain(ctx)
}

// stop leaves the cluster and ends Atlantis. An apply that Atlantis has left behind is given time to write its state.
func (r *replica) stop(patience context.Context, server *http.Server, portCloses time.Time, applying bool) error {
	leave, stop := context.WithTimeout(context.Background(), 2*tryTimeout)
	_ = r.registration.Remove(leave) // otherwise it expires
	stop()
	time.Sleep(time.Until(portCloses)) // if Atlantis has exited early: storing webhooks does not need it
	brief, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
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
