package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"time"
)

// A node that accepts a connection and does not answer is away. That says nothing about its
// certificate, so clients go on trying, and do not advise other files.
func TestSilentNodeIsNotDistrusted(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := dial(ctx, l.Addr().String(), &tls.Config{MinVersion: tls.VersionTLS13}); err == nil || errors.Is(err, ErrTLS) {
		t.Errorf("got %v, want a time-out that is not %v", err, ErrTLS)
	}
}
