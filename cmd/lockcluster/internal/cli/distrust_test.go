package cli

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
)

// The advice for a company's certificate never points to the cluster's own CA.
func TestAdviceForCompanyCertificate(t *testing.T) {
	cert := &x509.Certificate{Issuer: pkix.Name{CommonName: "Company CA"}, IPAddresses: []net.IP{net.IPv4(10, 0, 0, 1)}}
	for _, c := range []struct {
		cause error
		want  string
	}{
		{x509.UnknownAuthorityError{Cert: cert}, `issued by "Company CA"`},
		{x509.HostnameError{Certificate: cert}, "a certificate for 10.0.0.1"},
		{x509.HostnameError{Certificate: &x509.Certificate{}}, "subject alternative name"},
		{fmt.Errorf("%w: %w", lockcluster.ErrOtherKey, x509.CertificateInvalidError{Cert: cert, Reason: x509.Expired}), "clock"},
	} {
		f := clientFlags{ca: "ca.pem"}
		if got := f.distrust(c.cause); !strings.Contains(got, c.want) || strings.Contains(got, "tls ca") {
			t.Errorf("want %q, got %s", c.want, got)
		}
	}
}

// Kubernetes mounts secrets with mode 0440, and a node reads them through its group.
func TestGroupReadableSecret(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cluster.key")
	if err := os.WriteFile(file, []byte(auth.NewKey().Text()), 0o440); err != nil {
		t.Fatal(err)
	}
	if code, _, diagnostics := command(t, nil, "tls", "ca", "--cluster-key-file", file); code != 0 || diagnostics != "" {
		t.Errorf("exit code %d, %s", code, diagnostics)
	}
}

// tls ca --name prints a CA that is constrained to those names.
func TestCAWithName(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cluster.key")
	command(t, nil, "keygen", file)
	_, out, diagnostics := command(t, nil, "tls", "ca", "--cluster-key-file", file, "--name", "a.example,b.example")
	block, _ := pem.Decode([]byte(out))
	if block == nil {
		t.Fatal(diagnostics)
	}
	if cert, err := x509.ParseCertificate(block.Bytes); err != nil || strings.Join(cert.PermittedDNSDomains, ",") != "a.example,b.example" {
		t.Errorf("%v: %s", err, out)
	}
	// An unset shell variable must not yield a CA for every host.
	if code, out, _ := command(t, nil, "tls", "ca", "--cluster-key-file", file, "--name", ""); code != exitUsage || out != "" {
		t.Errorf("empty name: exit code %d, %s", code, out)
	}
}
