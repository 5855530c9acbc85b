package auth

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// A trust store with the constrained CA accepts a node under the permitted names, and the cluster key for no other host.
func TestConstrainedCA(t *testing.T) {
	hosts := []string{"Locks.example.com", "*.nodes.example.com", "github.com", "127.0.0.1", "::1"}
	certs := mustOpen(t, Options{KeyFile: newFile(t, NewKey(), NewKey()), Node: "n1", Hosts: hosts})
	addr, _ := port(t, certs)
	cas, err := certs.ConstrainedCAs([]string{"locks.example.com", "*.nodes.example.com"})
	if err != nil || strings.Count(string(cas), "BEGIN") != 2 {
		t.Fatalf("%v: %s", err, cas)
	}
	accepts := func(config *tls.Config) bool {
		conn, err := tls.Dial("tcp", addr, config)
		if err == nil {
			conn.Close()
		}
		return err == nil
	}
	constrained, unconstrained := x509.NewCertPool(), x509.NewCertPool()
	constrained.AppendCertsFromPEM(cas)
	unconstrained.AppendCertsFromPEM(certs.CAs())
	for host, want := range map[string]bool{"locks.example.com": true, "n1.nodes.example.com": true, "github.com": false, "127.0.0.1": false} {
		if got := accepts(&tls.Config{RootCAs: constrained, ServerName: host}); got != want {
			t.Errorf("%s: accepted %t, want %t", host, got, want)
		}
		if !accepts(&tls.Config{RootCAs: unconstrained, ServerName: host}) {
			t.Errorf("%s: rejected without constraints", host)
		}
		if _, err := exec.LookPath("openssl"); err == nil {
			file := filepath.Join(t.TempDir(), "ca.pem")
			if err := os.WriteFile(file, cas, 0o600); err != nil {
				t.Fatal(err)
			}
			out, err := exec.Command("openssl", "s_client", "-connect", addr, "-servername", host, "-CAfile", file, "-verify_return_error").CombinedOutput()
			if (err == nil) != want {
				t.Errorf("%s with OpenSSL: %v\n%s", host, err, out)
			}
		}
	}
	for _, ip := range []string{"10.0.0.1", "fd00::1"} {
		forged, err := certs.current().authorities[0].issue("n1", []string{ip})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := forged.Leaf.Verify(x509.VerifyOptions{Roots: constrained, DNSName: ip}); err == nil {
			t.Errorf("accepted a certificate for %s", ip)
		}
	}
	if ours, err := ClientConfig(cas); err != nil || !accepts(ours) {
		t.Errorf("the Go client rejects a node at its IP address: %v", err)
	}
	for _, names := range [][]string{nil, {""}, {"10.0.0.1"}, {"locks.example.com:6379"}} {
		if _, err := certs.ConstrainedCAs(names); err == nil {
			t.Errorf("accepted %q", names)
		}
	}
}

// A key from a named pipe is read once.
func TestKeyFromPipe(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	go os.WriteFile(path, []byte(NewKey().Text()), 0o600)
	if err := mustOpen(t, Options{KeyFile: path}).load(); err != nil {
		t.Error(err)
	}
}
