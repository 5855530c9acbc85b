package cli

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
)

// hangupError is the cause of a context that SIGHUP has cancelled.
type hangupError struct{}

func (hangupError) Error() string { return "stopped by SIGHUP: use nohup to outlive the terminal" }
func (hangupError) Unwrap() error { return context.Canceled }

// notifyStop relays the signals that end a foreground command. SIGHUP is left alone if it was
// ignored at start, because catching it would undo nohup.
func notifyStop(signals chan<- os.Signal) {
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
}

// interruptible returns a context that ends with the first Ctrl-C or SIGTERM, or with its terminal.
// Only short commands use it: server and dev have their own way to stop.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, 1)
	notifyStop(signals)
	go func() {
		select {
		case s := <-signals:
			if s == syscall.SIGHUP {
				cancel(hangupError{})
			}
			cancel(nil) // the first cause stays
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		signal.Stop(signals)
	}
}

// drainOnSignal is [stopOnSignal] without the exit on a second signal, which would kill a running apply.
// Supervisors and wrappers often repeat a signal, and Atlantis ignores that too.
func drainOnSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	signal.Notify(make(chan os.Signal, 1), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE) // also after stop
	return ctx, stop
}

// hangup returns an error if SIGHUP has ended ctx. Ctrl-C and SIGTERM are the normal end of
// a command that follows a stream; a lost terminal is not.
func hangup(ctx context.Context) error {
	if cause := context.Cause(ctx); errors.Is(cause, hangupError{}) {
		return cause
	}
	return nil
}
