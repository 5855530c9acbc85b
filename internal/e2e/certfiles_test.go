package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// company is an authority that has nothing to do with the cluster key.
type company struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pem  []byte
}

func newCompany(t *testing.T) *company {
	t.Helper()
	c := &company{cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: "Company CA"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}}
	c.pem, c.key = issue(t, c.cert, c.cert, nil)
	return c
}

// issue returns a certificate by template, signed by an authority's key or its own.
func issue(t *testing.T, template, authority *x509.Certificate, by *ecdsa.PrivateKey) (cert []byte, key *ecdsa.PrivateKey) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err == nil {
		if by == nil {
			by = key
		}
		if template.SerialNumber == nil {
			template.SerialNumber = big.NewInt(time.Now().UnixNano())
		}
		cert, err = x509.CreateCertificate(rand.Reader, template, authority, key.Public(), by)
	}
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), key
}

// renew puts a new certificate into the files of a node, and returns its serial number.
func (c *company) renew(t *testing.T, certFile, keyFile string) *big.Int {
	t.Helper()
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "node"}, NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	cert, key := issue(t, template, c.cert, c.key)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	for path, b := range map[string][]byte{certFile: cert, keyFile: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})} {
		if err := os.WriteFile(path+".new", b, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(path+".new", path); err != nil {
			t.Fatal(err)
		}
	}
	return template.SerialNumber
}

// The certificates of a company's own authority are exchanged under load, and no request fails.
// LOCKCLUSTER_EXCHANGES says how often.
func TestExchangeOfCertificatesUnderLoad(t *testing.T) {
	testutil.Long(t)
	authority, dir := newCompany(t), t.TempDir()
	files := func(id string) (cert, key string) {
		return filepath.Join(dir, id+".crt"), filepath.Join(dir, id+".pem")
	}
	s, setup := prepareSecured(t)
	withKey := setup.Args
	setup.Args = func(id string) []string {
		cert, key := files(id)
		authority.renew(t, cert, key)
		return slices.Concat(withKey(id), []string{"--tls-cert-file", cert, "--tls-key-file", key})
	}
	s.Nodes = setup.Start(t)
	token := s.addUser(t, "load", "--role", "client")
	config, err := auth.ClientConfig(authority.pem)
	if err != nil {
		t.Fatal(err)
	}
	config.NextProtos = nil
	all := startTraffic(t, s.Nodes, authority.pem, token) // over connections that stay
	for round := range times(t, "LOCKCLUSTER_EXCHANGES", 1) {
		load := startTraffic(t, s.Nodes, authority.pem, token)
		for _, node := range s.All {
			cert, key := files(node.ID)
			serial := authority.renew(t, cert, key)
			testutil.WaitFor(t, time.Minute, func() error {
				own := config.Clone()
				own.ServerName = "127.0.0.1"
				c, err := tls.Dial("tcp", node.RESP, own)
				if err != nil {
					return err
				}
				defer c.Close()
				if got := c.ConnectionState().PeerCertificates[0].SerialNumber; got.Cmp(serial) != 0 {
					return fmt.Errorf("%s shows certificate %s, not %s", node.ID, got, serial)
				}
				return nil
			})
		}
		load.end()
		if n := load.failed.Load() + all.failed.Load(); n > 0 {
			t.Fatalf("exchange %d: %d requests failed", round+1, n)
		}
	}
	all.end()
	t.Logf("%d requests over the connections that stayed, none failed", all.done.Load())
}
