// Package fakeforge is a small forge of any [Kind] on loopback, for tests and demonstrations with the
// stock Atlantis binary: git repositories and the REST API over https, pull requests, comments, merges
// and signed webhooks. It needs git, and does not depend on package testing.
//
// A user's action (open, push, comment, close) returns an [Event], which the caller delivers to any
// URL with [Forge.Send]. Only a merge through the API sends its own event, to [Forge.Webhook].
package fakeforge

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// The accounts on the forge.
const (
	Bot    = "atlantis-bot" // owns the token
	Author = "developer"    // opens pull requests and comments
)

// Forge is a running fake forge. Its methods and those of its repositories and pull
// requests are safe for concurrent use.
type Forge struct {
	Host   string // 127.0.0.1:PORT
	Token  string // required by the API and by git
	Secret string // signs webhooks; GitLab and Azure DevOps send it as it is

	dialect dialect
	proxy   *http.Server // nil unless the forge has fixed host names
	dir     string
	git     string // path of the program
	server  *http.Server
	running sync.WaitGroup

	statusDelay             atomic.Int64 // a [time.Duration]
	commentFailure          atomic.Int64 // an HTTP status, or 0
	statusHold, commentHold atomic.Pointer[Hold]

	mu         sync.Mutex // guards what follows, and all repositories and pull requests
	closed     bool
	repos      map[string]*Repo
	webhook    string
	deliveries []Delivery
	comments   int // the last comment id
}

// Start starts a GitHub that keeps its repositories and its certificate in dir, an absolute path.
func Start(dir string) (*Forge, error) { return StartKind(dir, GitHub) }

// StartKind is like [Start], for any kind of forge.
func StartKind(dir string, kind Kind) (*Forge, error) {
	git, err := exec.LookPath("git")
	if err != nil {
		return nil, fmt.Errorf("start the fake forge: %w", err)
	}
	f := &Forge{Token: rand.Text(), Secret: rand.Text(), dir: dir, git: git, repos: map[string]*Repo{}}
	f.dialect = newDialect(f, kind)
	cert, err := writeCertificate(f.CAFile(), fixedHosts[kind])
	if err != nil {
		return nil, fmt.Errorf("create the fake forge's certificate: %w", err)
	}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}})
	if err != nil {
		return nil, fmt.Errorf("start the fake forge: %w", err)
	}
	f.Host = listener.Addr().String()
	f.server = &http.Server{Handler: f.routes(), ReadHeaderTimeout: time.Minute, ErrorLog: log.New(os.Stderr, "fake forge: ", 0)}
	f.running.Go(func() { _ = f.server.Serve(listener) })
	err = f.startProxy(fixedHosts[kind])
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("start the fake forge's proxy: %w", err)
	}
	return f, nil
}

// Close stops the forge and waits for the webhooks that it is sending by itself.
func (f *Forge) Close() {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	_ = f.server.Close()
	if f.proxy != nil {
		_ = f.proxy.Close()
	}
	f.running.Wait()
}

// CAFile returns the path of the forge's self-signed certificate. Other certificates that Atlantis
// should trust can be written to the same directory.
func (f *Forge) CAFile() string { return filepath.Join(f.dir, "ca", "forge.pem") }

// AtlantisFlags returns the flags of "atlantis server" that connect it to this forge.
func (f *Forge) AtlantisFlags() []string { return f.dialect.flags() }

// AtlantisEnv returns the environment variables that make Atlantis and its git reach and trust this forge.
func (f *Forge) AtlantisEnv() []string {
	env := []string{"SSL_CERT_DIR=" + filepath.Dir(f.CAFile()), "GIT_SSL_CAINFO=" + f.CAFile()}
	if f.proxy != nil {
		env = append(env, "HTTPS_PROXY=http://"+f.proxy.Addr, "https_proxy=http://"+f.proxy.Addr, "NO_PROXY=", "no_proxy=")
	}
	return env
}

// writeCertificate creates a self-signed certificate for 127.0.0.1 and hosts, and writes its public part to path.
func writeCertificate(path string, hosts []string) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "fake forge"},
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().Add(7 * 24 * time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		DNSNames:    hosts,
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		IsCA:        true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, err
	}
	err = writeFile(path, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(content), 0o644)
}
