package forges

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// recorder plays every forge. It serves plain HTTP at url, which is also a proxy whose tunnels all end at the recorder.
type recorder struct {
	url, caFile string
	key         *rsa.PrivateKey // of the certificate and of the GitHub App
	secure      *httptest.Server

	mu       sync.Mutex
	pull     string // the response to any request without one of its own
	requests []string
}

// newRecorder also routes this process's requests to the recorder, and turns DNS off.
func newRecorder(t *testing.T) *recorder {
	t.Helper()
	r := &recorder{key: must(rsa.GenerateKey(rand.Reader, 2048))}
	template := &x509.Certificate{
		NotAfter: time.Now().Add(time.Hour),
		DNSNames: []string{"forge.test", "api.github.com", "api.acme.ghe.com", "api.bitbucket.org", "dev.azure.com"},
	}
	der := must(x509.CreateCertificate(rand.Reader, template, template, r.key.Public(), r.key))
	r.caFile = file(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	r.secure = httptest.NewUnstartedServer(r)
	r.secure.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: r.key}}}
	r.secure.StartTLS()
	t.Cleanup(r.secure.Close)
	plain := httptest.NewServer(r)
	t.Cleanup(plain.Close)
	r.url = plain.URL

	transport := r.secure.Client().Transport.(*http.Transport)
	transport.Proxy = http.ProxyURL(must(url.Parse(r.url)))
	http.DefaultTransport = transport
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
	return r
}

// record returns the requests that calls makes.
func (r *recorder) record(pull string, calls func()) []string {
	r.mu.Lock()
	r.pull, r.requests = pull, nil
	r.mu.Unlock()
	calls()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests
}

// responses are by the last segment of the path.
var responses = map[string]string{
	"version":       `{"version":"17.0.0"}`,
	"installations": `[{"id":55}]`,
	"access_tokens": `{"token":"installation-token","expires_at":"2999-01-01T00:00:00Z"}`,
	"projects":      `{"values":[{"name":"Our Platform 2","key":"TWO"},{"name":"Our Platform","key":"PLAT"}]}`,
	"iterations":    `{"value":[{"id":1,"sourceRefCommit":{"commitId":"01d"}},{"id":2,"sourceRefCommit":{"commitId":"abc123"}}]}`,
}

func (r *recorder) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if req.Method == http.MethodConnect {
		r.tunnel(w, req)
		return
	}
	line := req.Method + " " + req.Host + req.URL.RequestURI()
	req.Header.Set("Authorization", r.verifyJWT(req.Header.Get("Authorization")))
	req.Header["Accept"] = slices.Compact(req.Header["Accept"]) // as an App, Atlantis sends it twice
	req.Header.Del("User-Agent")
	req.Header.Del("Content-Length")
	var body any // decoding and encoding sorts the keys
	_ = json.NewDecoder(req.Body).Decode(&body)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests = append(r.requests, fmt.Sprintf("%s %v %s", line, req.Header, must(json.Marshal(body))))
	response, ok := responses[path.Base(req.URL.Path)]
	switch {
	case ok:
	case req.Method == http.MethodPost:
		response = "{}"
	default:
		response = r.pull
	}
	_, _ = io.WriteString(w, response)
}

func (r *recorder) tunnel(w http.ResponseWriter, req *http.Request) {
	server := must(new(net.Dialer).DialContext(req.Context(), "tcp", r.secure.Listener.Addr().String()))
	defer server.Close()
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()
	_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() { _, _ = io.Copy(client, server) }()
	_, _ = io.Copy(server, client)
}

// verifyJWT replaces a JWT with those of its properties that do not depend on the time.
func (r *recorder) verifyJWT(authorization string) string {
	parts := strings.Split(strings.TrimPrefix(authorization, "Bearer "), ".")
	if len(parts) != 3 {
		return authorization
	}
	part := func(i int) []byte { return must(base64.RawURLEncoding.DecodeString(parts[i])) }
	var claims struct {
		Iss      string
		Iat, Exp int64
	}
	_ = json.Unmarshal(part(1), &claims)
	digest, now := sha256.Sum256([]byte(parts[0]+"."+parts[1])), time.Now().Unix()
	valid := rsa.VerifyPKCS1v15(&r.key.PublicKey, crypto.SHA256, digest[:], part(2)) == nil && claims.Iat < now && now < claims.Exp
	return fmt.Sprintf("%s issuer=%s seconds=%d valid=%t", part(0), claims.Iss, claims.Exp-claims.Iat, valid)
}
