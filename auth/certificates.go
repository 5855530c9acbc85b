package auth

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

// filesPause is between two looks at whether the files have changed. A look reads them: they are
// small, and what a platform puts in their place may have any time stamp.
const filesPause = time.Second

// Options are what [Open] needs.
type Options struct {
	KeyFile string   // with the cluster key, or with two while they are exchanged
	Node    string   // id of this node; empty: an administrator
	Hosts   []string // names and addresses by which clients may know this node
	// CertFile and PrivateKeyFile, if given, are what clients are shown in place of a certificate of
	// the cluster's own authority.
	CertFile, PrivateKeyFile string
	// Advertised are the hosts to which the cluster sends clients of this node. CertFile should name them.
	Advertised []string
	// Plain is for the time in which a cluster learns to encrypt: connections without TLS are
	// accepted, and made to nodes that know no TLS.
	Plain bool
	// Renewed is called when nodes are shown another certificate from now on, because the key was exchanged.
	// Connections by the old one end when the old key goes. It must not block. nil: nobody is told.
	Renewed func()
	Logger  *slog.Logger // nil: discards
}

// Certificates is how this process shows who it is, and knows the nodes of its cluster. It reads
// its files again when they change. It is safe for concurrent use.
type Certificates struct {
	o       Options
	started time.Time
	looked  atomic.Int64 // time since started
	now     atomic.Pointer[trust]
	denials denials // handshakes that clients have ended

	mu      sync.Mutex // guards what follows
	problem string     // of the files, was logged
	// The contents of the files that are in use.
	keyFile, certFile, privateKeyFile []byte
}

// trust is what follows from the files. It does not change.
type trust struct {
	authorities []*authority       // the first one issues
	roots       *x509.CertPool     // all of them
	own         *tls.Certificate   // for nodes and administrators
	issued      []*tls.Certificate // own, and the same by the other authorities, for who does not know the first
	clients     *served            // for everybody else; nil: own, or one of byName

	byName map[string]*tls.Certificate // own with a single DNS name, by that name
}

// Open reads the files.
func Open(o Options) (*Certificates, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	c := &Certificates{o: o, started: time.Now()}
	if err := c.load(); err != nil {
		return nil, err
	}
	return c, nil
}

// load reads the files, and keeps what is in use for those that cannot be used. The cluster key
// and the certificate for clients are independent: a bad certificate must not block a key rotation.
func (c *Certificates) load() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.now.Load()
	t, keyErr := c.loadKeys(before)
	if t == nil {
		return keyErr
	}
	var inUse, clients *served
	var certErr error
	if before != nil {
		inUse = before.clients
	}
	if c.o.CertFile != "" {
		clients, certErr = c.loadServed(inUse)
	}
	if t != before || clients != inUse {
		changed := *t
		changed.clients = clients
		c.now.Store(&changed)
	}
	return errors.Join(keyErr, certErr)
}

// loadKeys reads the key file. It returns inUse if the file is unchanged, or unusable.
func (c *Certificates) loadKeys(inUse *trust) (*trust, error) {
	if inUse != nil && userfile.ReadsOnce(c.o.KeyFile) { // opening a named pipe again would block
		return inUse, nil
	}
	text, err := readFile(c.o.KeyFile)
	if err != nil || inUse != nil && bytes.Equal(text, c.keyFile) {
		return inUse, err
	}
	keys, err := parseKeys(text)
	if err != nil {
		return inUse, fmt.Errorf("cluster key file %s: %w", c.o.KeyFile, err)
	}
	t, err := newTrust(keys, c.o.Node, c.o.Hosts)
	if err != nil {
		return inUse, err
	}
	c.keyFile = text
	return t, nil
}

// readFile reads a file with a key or a certificate. Its error says what to do.
func readFile(path string) ([]byte, error) {
	b, err := userfile.ReadText(path)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("read %s: %w: make the file readable for the user that runs lockcluster", path, fs.ErrPermission)
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("read %s: %w: put the file there, or name the right one", path, fs.ErrNotExist)
	case errors.Is(err, syscall.EISDIR):
		return nil, fmt.Errorf("read %s: %w: give the name of a file", path, syscall.EISDIR)
	case err != nil:
		return nil, fmt.Errorf("read key or certificate: %w", err)
	}
	return b, nil
}

// Exposed returns a warning if the mode of a file with a secret gives too much access, else an empty text.
func Exposed(path string) string { return userfile.Exposed(path) }

func newTrust(keys []Key, node string, hosts []string) (*trust, error) {
	t := &trust{roots: x509.NewCertPool()}
	for _, k := range keys {
		a, err := newAuthority(k)
		if err != nil {
			return nil, err
		}
		t.authorities = append(t.authorities, a)
		t.roots.AddCert(a.cert)
	}
	for _, a := range t.authorities {
		cert, err := a.issue(node, hosts)
		if err != nil {
			return nil, err
		}
		t.issued = append(t.issued, cert)
	}
	t.own = t.issued[0]
	var err error
	t.byName, err = t.authorities[0].issueByName(node, hosts)
	return t, err
}

// known returns the certificate by which the server that asks for one knows this process.
func (t *trust) known(request *tls.CertificateRequestInfo) *tls.Certificate {
	for _, cert := range t.issued {
		if request.SupportsCertificate(cert) == nil {
			return cert
		}
	}
	return t.own
}

// current returns what counts now. Files that cannot be used change nothing, and are logged once.
func (c *Certificates) current() *trust {
	now, last := int64(time.Since(c.started)), c.looked.Load()
	if now-last < int64(filesPause) || !c.looked.CompareAndSwap(last, now) {
		return c.now.Load()
	}
	before, err := c.now.Load(), c.load()
	c.mu.Lock()
	defer c.mu.Unlock()
	if after := c.now.Load(); after != before {
		c.o.Logger.Info("certificate files have changed and are in use", "keys", len(after.authorities))
		if after.own != before.own && c.o.Renewed != nil {
			c.o.Renewed()
		}
	}
	switch {
	case err == nil:
		c.problem = ""
	case err.Error() != c.problem:
		c.problem = err.Error()
		c.o.Logger.Warn("certificate files cannot be used, so those of before stay in use", "err", err)
	}
	return c.now.Load()
}

// Problem returns why the files as they are now cannot be used, so that those of before are; empty if they can.
func (c *Certificates) Problem() string {
	c.current()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.problem
}

// CAs returns the certificates of the cluster's authorities, in PEM: one for each key. Clients need
// them to know the nodes. They are no secret.
func (c *Certificates) CAs() (pem []byte) {
	for _, a := range c.current().authorities {
		pem = append(pem, a.pem()...)
	}
	return pem
}

// Expires returns when the certificate that clients are shown, or one of its issuers, expires; the zero time if it does not.
func (c *Certificates) Expires() time.Time {
	if s := c.current().clients; s != nil {
		return s.expires()
	}
	return time.Time{}
}

// issuer returns the authority that has signed a certificate, nil if none of them has. Whom the certificate names as its
// issuer proves nothing.
func (t *trust) issuer(cert *x509.Certificate) *authority {
	for _, a := range t.authorities {
		if cert.CheckSignatureFrom(a.cert) == nil {
			return a
		}
	}
	return nil
}

// nodeName is what nodes ask for when they connect, so that they are shown the certificate by which
// they know each other.
const nodeName = "node.lockcluster"

// ServerConfig returns the TLS configuration for a port of clients. protocols are those of ALPN.
func (c *Certificates) ServerConfig(protocols ...string) *tls.Config {
	return c.serverConfig(tls.VerifyClientCertIfGiven, protocols)
}

// NodesConfig returns the TLS configuration for a port of nodes alone: whoever shows no certificate of the cluster is
// disconnected.
func (c *Certificates) NodesConfig() *tls.Config {
	return c.serverConfig(tls.RequireAndVerifyClientCert, nil)
}

func (c *Certificates) serverConfig(clients tls.ClientAuthType, protocols []string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, // Atlantis offers it
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			t := c.current()
			cfg := &tls.Config{
				MinVersion: tls.VersionTLS12, NextProtos: protocols, SessionTicketsDisabled: true,
				ClientAuth: clients, ClientCAs: t.roots, Certificates: []tls.Certificate{*t.own},
			}
			switch {
			case hello.ServerName == nodeName:
				cfg.MinVersion = tls.VersionTLS13
			case t.clients != nil:
				cfg.Certificates = []tls.Certificate{t.clients.Certificate}
			default:
				cfg.Certificates = []tls.Certificate{*t.forName(hello.ServerName)}
			}
			return cfg, nil
		},
	}
}

// nodeConfig returns the TLS configuration for a connection to a node.
func (c *Certificates) nodeConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: nodeName, NextProtos: []string{"h2"},
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return c.current().known(request), nil
		},
		InsecureSkipVerify: true, // VerifyConnection verifies: a node is known by its id, not by a host name
		VerifyConnection: func(s tls.ConnectionState) error {
			return verifyNode(s, c.current().roots)
		},
	}
}

// verifyNode reports why the other end is no node of the cluster with these authorities.
func verifyNode(s tls.ConnectionState, roots *x509.CertPool) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the other end has shown no certificate")
	}
	leaf := s.PeerCertificates[0]
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}); err != nil {
		return fmt.Errorf("%w: %w", lockcluster.ErrOtherKey, err)
	}
	if who, ok := identityOf(leaf); !ok || who.Role != lockcluster.RoleNode {
		return errors.New("the other end is no node of this cluster")
	}
	return nil
}

// ClientConfig returns the TLS configuration of a client that knows the nodes by CA certificates in PEM: those of
// the cluster's own authority, or of the one that has signed what --tls-cert-file names.
//
// With certificates of cluster keys alone, a node is known by its certificate, whatever name or address it was
// reached at: such an authority signs for nobody else. Any other authority signs for others, too, so the certificate
// has to name the host that was dialled, by ServerName: whoever dials sets it, as net/http, go-redis and rpc/client do.
func ClientConfig(cas []byte) (*tls.Config, error) {
	roots, anyName, count, ofKeys := x509.NewCertPool(), x509.NewCertPool(), 0, 0
	for block, rest := pem.Decode(userfile.Text(cas)); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			continue // a private key, for example
		}
		roots.AddCert(cert)
		count++
		if followsFromKey(cert) {
			ofKeys++
			unconstrained := *cert // name constraints are for trust stores that serve other hosts, too
			unconstrained.PermittedDNSDomains, unconstrained.ExcludedIPRanges = nil, nil
			anyName.AddCert(&unconstrained)
		}
	}
	if count == 0 {
		return nil, errors.New("there is no certificate in it: want what \"lockcluster tls ca\" prints, or your CA's certificate in PEM; " + convertAdvice)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"h2"}, RootCAs: roots}
	if ofKeys == count {
		config.InsecureSkipVerify = true // VerifyConnection verifies
		config.VerifyConnection = func(s tls.ConnectionState) error { return verifyNode(s, anyName) }
	}
	return config, nil
}

// AdminConfig returns the TLS configuration of a client that shows the cluster key's certificate.
func (c *Certificates) AdminConfig() *tls.Config { return c.nodeConfig() }

// UserConfig returns the TLS configuration of a client that knows the nodes by the cluster key, and shows no certificate:
// it says by a token who it is.
func (c *Certificates) UserConfig() *tls.Config {
	config := c.nodeConfig()
	config.GetClientCertificate = nil
	return config
}

// Dial connects to a node.
func (c *Certificates) Dial(ctx context.Context, address string) (net.Conn, error) {
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	secured, before := tls.Client(raw, c.nodeConfig()), c.current()
	if err = secured.HandshakeContext(ctx); err == nil {
		return newConn(c, raw, secured, before), nil
	}
	_ = raw.Close()
	if !c.o.Plain || !knowsNoTLS(err) {
		return nil, notEncrypted(address, err)
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", address)
}

// notEncrypted returns the error of a connection that could not be made.
func notEncrypted(address string, err error) error {
	if knowsNoTLS(err) {
		err = fmt.Errorf("%w: %w", lockcluster.ErrOtherKey, err)
	}
	return fmt.Errorf("encrypted connection to the node at %s: %w", address, err)
}

// knowsNoTLS reports whether a handshake has failed as it does with a node that knows no TLS.
func knowsNoTLS(err error) bool {
	var header tls.RecordHeaderError
	return errors.As(err, &header) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)
}

// refused logs that a client has ended a handshake because it does not know the certificate that it was shown.
func (c *Certificates) refused(client net.Conn, err error) {
	var alert *net.OpError
	if !errors.As(err, &alert) || alert.Op != "remote error" || !strings.Contains(alert.Err.Error(), "certificate") {
		return
	}
	if left, ok := c.denials.enter(time.Now()); ok {
		advice := "give it what \"lockcluster tls ca\" prints; an Atlantis reads that when it starts. It must connect to a name in --tls-names, and in --name of that command if given"
		if s := c.current().clients; s != nil {
			advice = s.advice()
		}
		c.o.Logger.Warn("client does not know the certificate of this node, and has gone", "from", client.RemoteAddr(), "err", err, "not_logged_before", left,
			"advice", advice+". A node that is refused has another cluster key")
	}
}

// KeyIDs returns a short name of each key, which is no secret, in the order of the file.
func (c *Certificates) KeyIDs() []string {
	var ids []string
	for _, a := range c.current().authorities {
		ids = append(ids, a.id())
	}
	return ids
}

// Probe finds out which keys the node at an address uses: the one by which it is known, and which it accepts, first ours
// and then any others. Each is named as by [Certificates.KeyIDs].
func (c *Certificates) Probe(ctx context.Context, address string) (shown string, accepted []string, err error) {
	now := c.current()
	var named [][]byte // the authorities that the node names
	for _, a := range now.authorities {
		own, err := a.issue("", nil)
		if err != nil {
			return "", nil, err
		}
		config := c.nodeConfig()
		config.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			named = request.AcceptableCAs
			return own, nil
		}
		conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
		if err != nil {
			return "", nil, notEncrypted(address, err)
		}
		if at, ok := ctx.Deadline(); ok {
			_ = conn.SetReadDeadline(at)
		}
		if issuer := now.issuer(conn.(*tls.Conn).ConnectionState().PeerCertificates[0]); issuer != nil {
			shown = issuer.id()
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil { // a server of gRPC speaks first; an alert is an error
			accepted = append(accepted, a.id())
		}
		_ = conn.Close()
	}
	for _, subject := range named {
		if id := keyIDOf(subject); id != "" && !slices.Contains(c.KeyIDs(), id) {
			accepted = append(accepted, id)
		}
	}
	return shown, accepted, nil
}
