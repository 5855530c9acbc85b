package agent_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func overwrite(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// selfSigned is a certificate for 127.0.0.1 and its key, in PEM.
type selfSigned struct{ cert, key string }

func newSelfSigned(t *testing.T) selfSigned {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotAfter: time.Now().Add(time.Hour)}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, public, private)
	key, keyErr := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(certErr, keyErr); err != nil {
		t.Fatal(err)
	}
	return selfSigned{
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
	}
}

// get requests a page on a new connection that trusts only this certificate.
func (s selfSigned) get(addr string) (protocol string, err error) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.cert))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true, DisableKeepAlives: true}
	resp, err := (&http.Client{Transport: transport, Timeout: patience}).Get("https://" + addr + "/healthz")
	if err != nil {
		return "", err
	}
	return resp.Proto + " " + resp.Status, resp.Body.Close()
}

// A renewed certificate is served as soon as both files are complete, and with HTTP/2 as by Atlantis.
func TestRenewedCertificateIsServed(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	old, renewed := newSelfSigned(t), newSelfSigned(t)
	certFile, keyFile, addr := writeTemp(t, "cert.pem", old.cert), writeTemp(t, "key.pem", old.key), testutil.FreeAddr(t)
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.atlantisFlags = []string{"--ssl-cert-file=" + certFile, "--ssl-key-file=" + keyFile}
	l := f.launch(f.argv("a", addr))
	testutil.WaitFor(t, patience, func() bool { return strings.Contains(l.output(), "serving Atlantis") })
	for i, step := range []struct {
		file, content string
		want          selfSigned
	}{{certFile, renewed.cert[:100], old}, {certFile, renewed.cert, old}, {keyFile, renewed.key, renewed}} {
		overwrite(t, step.file, step.content)
		if got, err := step.want.get(addr); got != "HTTP/2.0 200 OK" {
			t.Errorf("step %d: got %q (error: %v)", i, got, err)
		}
	}
}

// A replica and a --redis-only agent follow a new token and a new CA without a restart, and ignore half a token.
func TestTokenAndCAAreReloaded(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	key := writeTemp(t, "cluster.key", auth.NewKey().Text())
	f := fleetOn(t, e2e.Setup{
		Nodes: 1, CLI: []string{"LOCKCLUSTER_CLUSTER_KEY_FILE=" + key}, Args: func(string) []string { return []string{"--cluster-key-file", key} },
	}.Start(t), atlantistest.Options{RunSteps: true})
	newToken := func(args ...string) string {
		out := filepath.Join(t.TempDir(), "token")
		f.run(append(args, "atlantis", "--out="+out)...)
		token, _ := os.ReadFile(out)
		return strings.TrimSpace(string(token))
	}
	token := newToken("user", "add", "--role=client")
	tokenFile, caFile, redisAddr := writeTemp(t, "token", token), writeTemp(t, "ca.pem", f.run("tls", "ca")), testutil.FreeAddr(t)
	f.idle, f.agentFlags = true, []string{"--endpoints=" + f.nodes.GRPC()[0], "--token-file=" + tokenFile, "--ca-file=" + caFile}
	r := f.start("a")
	sidecar := runInBackground(t, "serving Redis", append([]string{"agent", "--redis-only", "--redis-addr=" + redisAddr}, f.agentFlags...)...)
	rdb := redis.NewClient(&redis.Options{Addr: redisAddr})
	defer rdb.Close()
	expectWorking := func(after string) {
		t.Helper()
		testutil.WaitFor(t, patience, func() error {
			for _, path := range []string{"/api/locks", "/readyz", "/api/enhanced-locks/locks"} {
				if status, body := call(t, http.MethodGet, r.URL+path, http.Header{"Authorization": {"Bearer " + token}}, ""); status != http.StatusOK {
					return fmt.Errorf("after %s: %s: %d %s", after, path, status, body)
				}
			}
			return rdb.Scan(t.Context(), 0, "pr*", 0).Err()
		})
	}

	token = newToken("user", "rotate", "--revoke")
	overwrite(t, tokenFile, token+"\r\n")
	expectWorking("a new token")

	overwrite(t, tokenFile, token[:30])
	testutil.WaitFor(t, patience, func() bool {
		return strings.Contains(sidecar.String(), `stays in use`) && strings.Contains(r.Output(), "stays in use")
	})
	expectWorking("half a token")
	overwrite(t, tokenFile, token)

	f.nodes.All[0].Kill()
	overwrite(t, key, auth.NewKey().Text())
	overwrite(t, caFile, f.run("tls", "ca"))
	f.nodes.All[0].Start(t)
	expectWorking("a new CA")
	if strings.Contains(r.Output()+sidecar.String(), token[:30]) {
		t.Error("the token was logged")
	}
}
