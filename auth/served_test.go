package auth

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// issued is a certificate of a company's PKI, with its key.
type issued struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// issue signs a server certificate that is valid for a day, after change has edited it. A nil issuer signs itself.
func (issuer *issued) issue(t *testing.T, change func(*x509.Certificate)) *issued {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "locks.example"}, DNSNames: []string{"locks.example", "n1.example"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	change(template)
	if issuer == nil {
		issuer = &issued{template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.cert, key.Public(), issuer.key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &issued{cert, key}
}

func unchanged(*x509.Certificate) {}

func expired(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }

func asCA(name string, lifetime time.Duration) func(*x509.Certificate) {
	return func(c *x509.Certificate) {
		c.Subject.CommonName, c.DNSNames, c.ExtKeyUsage, c.NotAfter = name, nil, nil, time.Now().Add(lifetime)
		c.IsCA, c.BasicConstraintsValid, c.KeyUsage = true, true, x509.KeyUsageCertSign
	}
}

// pemFiles are the contents of --tls-cert-file and --tls-key-file.
type pemFiles struct{ cert, key string }

func filesOf(chain ...*issued) (f pemFiles) {
	for _, c := range chain {
		f.cert += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.cert.Raw}))
	}
	der, _ := x509.MarshalPKCS8PrivateKey(chain[0].key)
	f.key = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	return f
}

func (f pemFiles) write(t *testing.T, o Options) Options {
	t.Helper()
	for path, text := range map[string]string{o.CertFile: f.cert, o.PrivateKeyFile: f.key} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return o
}

func companyOptions(t *testing.T) Options {
	t.Helper()
	dir := t.TempDir()
	return Options{
		KeyFile: newFile(t, NewKey()), Node: "n1", CertFile: filepath.Join(dir, "tls.crt"), PrivateKeyFile: filepath.Join(dir, "tls.key"),
		Advertised: []string{"n1.example"},
	}
}

// reload reads the files now, and returns the certificate that clients get and the problem.
func reload(c *Certificates) (*x509.Certificate, string) {
	c.looked.Store(-int64(filesPause))
	return c.current().clients.Leaf, c.Problem()
}

// A certificate that clients would reject does not replace a working one.
func TestReloadKeepsWorkingCertificate(t *testing.T) {
	root := (*issued)(nil).issue(t, asCA("Root", 72*time.Hour))
	ca, oldCA := root.issue(t, asCA("Issuing", 48*time.Hour)), root.issue(t, asCA("Old", -time.Minute))
	working, next := ca.issue(t, unchanged), ca.issue(t, unchanged)
	with := func(change func(*x509.Certificate)) pemFiles { return filesOf(ca.issue(t, change), ca) }
	good := filesOf(next, ca)
	for name, c := range map[string]struct {
		files pemFiles
		want  string // empty: it is used
	}{
		"renewed":              {good, ""},
		"BOM in each part":     {pemFiles{"\ufeff" + filesOf(next).cert + "\ufeff" + filesOf(ca).cert, "\ufeff" + good.key}, ""},
		"unordered bundle":     {filesOf(next, oldCA, root, ca), ""},
		"expired":              {with(expired), "expired on"},
		"not yet valid":        {with(func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) }), "not valid before"},
		"expired intermediate": {filesOf(oldCA.issue(t, unchanged), oldCA), `"Old" expired on`},
		"missing intermediate": {filesOf(next), `lacks the intermediate certificate "Issuing"`},
		"for clients only":     {with(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} }), "serverAuth"},
		"common name only":     {with(func(c *x509.Certificate) { c.DNSNames = nil }), "subject alternative name"},
		"of another node":      {with(func(c *x509.Certificate) { c.DNSNames[1] = "n2.example" }), "n1.example"},
		"of another service":   {with(func(c *x509.Certificate) { c.DNSNames = []string{"wiki.example"} }), "none of the names"},
		"issuer first":         {pemFiles{filesOf(ca, next).cert, good.key}, "must come first"},
		"no line break":        {pemFiles{strings.TrimSpace(filesOf(next).cert) + filesOf(ca).cert, good.key}, "line of its own"},
		"DER":                  {pemFiles{string(next.cert.Raw), good.key}, "openssl"},
		"encrypted key":        {pemFiles{good.cert, string(pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("ciphertext")}))}, "passphrase"},
	} {
		t.Run(name, func(t *testing.T) {
			o := filesOf(working, ca).write(t, companyOptions(t))
			certs, want := mustOpen(t, o), working
			if c.want == "" {
				want = next
			}
			c.files.write(t, o)
			writeKeys(t, o.KeyFile, NewKey(), NewKey())
			got, problem := reload(certs)
			if !got.Equal(want.cert) || !strings.Contains(problem, c.want) || (problem == "") != (c.want == "") {
				t.Errorf("serves the expected certificate: %t; problem %q, want %q", got.Equal(want.cert), problem, c.want)
			}
			if len(certs.KeyIDs()) != 2 {
				t.Error("the certificate blocks the rotation of the cluster key")
			}
		})
	}
}

// A certificate that was installed early takes over when it becomes valid.
func TestReloadWhenValid(t *testing.T) {
	ca := (*issued)(nil).issue(t, asCA("Root", time.Hour))
	o := filesOf(ca.issue(t, unchanged)).write(t, companyOptions(t))
	certs := mustOpen(t, o)
	next := ca.issue(t, func(c *x509.Certificate) { c.NotBefore = time.Now().Add(2 * time.Second) })
	filesOf(next).write(t, o)
	testutil.WaitFor(t, time.Minute, func() bool {
		got, problem := reload(certs)
		return got.Equal(next.cert) && problem == ""
	})
	if time.Now().Before(next.cert.NotBefore) {
		t.Error("served before it was valid")
	}
}

// The expiry that is reported is the first in the chain that clients verify.
func TestExpiresWithIntermediate(t *testing.T) {
	root := (*issued)(nil).issue(t, asCA("Root", 72*time.Hour))
	ca, unrelated := root.issue(t, asCA("Issuing", time.Hour)), root.issue(t, asCA("Old", time.Minute))
	certs := mustOpen(t, filesOf(ca.issue(t, unchanged), unrelated, ca).write(t, companyOptions(t)))
	if got := certs.Expires(); !got.Equal(ca.cert.NotAfter) {
		t.Errorf("expires %s, want %s", got, ca.cert.NotAfter)
	}
}

// A node starts with an expired certificate, since its peers do not need it, and logs why clients leave.
func TestAdviceForRejectedCertificate(t *testing.T) {
	ca := (*issued)(nil).issue(t, asCA("Company CA", time.Hour))
	for want, change := range map[string]func(*x509.Certificate){"expired on": expired, "Company CA": unchanged} {
		log, o := &testutil.Log{}, filesOf(ca.issue(t, change)).write(t, companyOptions(t))
		o.Logger = slog.New(slog.NewTextHandler(log, nil))
		addr, _ := port(t, mustOpen(t, o))
		if _, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "locks.example"}); err == nil {
			t.Fatal("accepted")
		}
		testutil.WaitFor(t, time.Minute, func() bool { return strings.Contains(log.String(), "client ") })
		if text := log.String(); !strings.Contains(text, want) || strings.Contains(text, "tls ca") {
			t.Errorf("want %q in %s", want, text)
		}
	}
}
