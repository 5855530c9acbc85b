// Package peer connects agents over the port that also serves Atlantis's users.
//
// Each process makes a key and publishes it in its replica record. Both ends of a TLS connection accept only keys that
// the cluster lists, so there is nothing to set up, and whoever may act as a replica in the cluster may act as one here.
package peer

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// serverName tells a peer's connection from a browser's.
	serverName  = "agent.lockcluster.invalid"
	dialTimeout = 3 * time.Second
	// listingPatience is how long the listener waits for a key to be listed: a replica that has just started can
	// connect before this one has seen its record.
	listingPatience = 2 * time.Second
	listingPoll     = 20 * time.Millisecond
)

var errStranger = errors.New("the certificate is not that of a running replica")

// Network is this agent's end of the connections between agents.
type Network struct {
	PublicKey ed25519.PublicKey
	// Transport reaches the URLs that [URL] returns. It never repeats a request.
	Transport http.RoundTripper

	certificate tls.Certificate
	replicas    func() []ledger.Replica
}

// New makes a key. replicas returns the running replicas.
func New(replicas func() []ledger.Replica) (*Network, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{DNSNames: []string{serverName}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return nil, err
	}
	n := &Network{PublicKey: public, certificate: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, replicas: replicas}
	n.Transport = &http.Transport{DialTLSContext: n.dial, DisableKeepAlives: true, DisableCompression: true}
	return n, nil
}

// URL returns the base URL of a replica.
func URL(r ledger.Replica) *url.URL { return &url.URL{Scheme: "https", Host: r.Boot} }

// IsPeer reports whether a request comes from another agent.
func IsPeer(r *http.Request) bool { return r.TLS != nil && r.TLS.ServerName == serverName }

func (n *Network) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	boot, _, _ := net.SplitHostPort(addr)
	replicas := n.replicas()
	i := slices.IndexFunc(replicas, func(r ledger.Replica) bool { return strings.EqualFold(r.Boot, boot) })
	if i < 0 {
		return nil, errors.New("the replica is no longer running")
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: n.config(func(key []byte) bool { return bytes.Equal(replicas[i].PublicKey, key) })}
	conn, err := dialer.DialContext(ctx, "tcp", replicas[i].Address)
	if err != nil {
		return nil, fmt.Errorf("connect to replica %s at %s (its --advertise): %w", replicas[i].Name, replicas[i].Address, err)
	}
	return conn, nil
}

// awaitListed reports whether a running replica has that key, now or within listingPatience.
func (n *Network) awaitListed(key []byte) bool {
	for start := time.Now(); time.Since(start) < listingPatience; time.Sleep(listingPoll) {
		if slices.ContainsFunc(n.replicas(), func(r ledger.Replica) bool { return bytes.Equal(r.PublicKey, key) }) {
			return true
		}
	}
	return false
}

// config returns the configuration of either end.
func (n *Network) config(trusted func(key []byte) bool) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: serverName, Certificates: []tls.Certificate{n.certificate},
		ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true,
		InsecureSkipVerify: true, // VerifyConnection verifies
		VerifyConnection: func(s tls.ConnectionState) error {
			key, ok := s.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
			if !ok || !trusted(key) {
				return errStranger
			}
			return nil
		},
	}
}
