package agent_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

var (
	selector = regexp.MustCompile(`((?:atlantis|lockcluster)_[a-z_]+)(?:\{(\w+)=~?"([^"]+)"\})?`)
	grouping = regexp.MustCompile(`by \(([^)]+)\) \((?:\w+\()?(\w+)`)
)

// Every metric, label and label value that the alerts and the dashboard use is served by a running node or agent.
func TestMonitoringUsesLiveMetrics(t *testing.T) {
	testutil.Long(t)
	var wanted []string // patterns of lines
	for _, file := range []string{"../deploy/prometheus/alerts.yml", "../deploy/grafana/dashboard.json"} {
		content, err := os.ReadFile(file)
		text := strings.ReplaceAll(string(content), `\"`, `"`)
		selectors := selector.FindAllStringSubmatch(text, -1)
		if err != nil || len(selectors) == 0 {
			t.Fatalf("%s names no metric (error: %v)", file, err)
		}
		for _, m := range selectors {
			if wanted = append(wanted, m[1]+"[ {]"); m[2] != "" {
				for value := range strings.SplitSeq(m[3], "|") {
					wanted = append(wanted, fmt.Sprintf(`%s\{.*\b%s=%q`, m[1], m[2], value))
				}
			}
		}
		for _, m := range grouping.FindAllStringSubmatch(text, -1) {
			for label := range strings.SplitSeq(m[1], ", ") {
				if label != "instance" { // Prometheus adds it
					wanted = append(wanted, fmt.Sprintf(`%s\{.*\b%s=`, m[2], label))
				}
			}
		}
	}

	f := fleetOn(t, e2e.Start(t, 1, securityFlags(t)...), atlantistest.Options{RunSteps: true})
	f.run("cluster", "feature", "enable", "priority-queuing")
	replica := f.start("a")
	f.Open("a").Expect("Ran Plan")
	f.Open("a") // it waits for the lock
	testutil.WaitFor(t, patience, func() (missing error) {
		_, ofNode := call(t, http.MethodGet, "http://"+f.nodes.All[0].HTTP+"/metrics", nil, "")
		_, ofAgent := call(t, http.MethodGet, replica.URL+"/metrics", nil, "")
		served := "\n" + ofNode + "\n" + ofAgent
		for _, pattern := range wanted {
			if !regexp.MustCompile("\n" + pattern).MatchString(served) {
				missing = errors.Join(missing, fmt.Errorf("no series matches %s", pattern))
			}
		}
		return missing
	})
	t.Logf("found all %d uses of metrics and labels", len(wanted))
}

// securityFlags give a node an audit log and a certificate, which have metrics. It still accepts plain connections.
func securityFlags(t *testing.T) []string {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	key, keyErr := x509.MarshalPKCS8PrivateKey(private)
	flags, dir := []string{"--insecure"}, t.TempDir()
	for flag, content := range map[string][]byte{
		"cluster-key-file": []byte(auth.NewKey().Text()),
		"tls-cert-file":    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		"tls-key-file":     pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	} {
		if err := errors.Join(certErr, keyErr, os.WriteFile(filepath.Join(dir, flag), content, 0o600)); err != nil {
			t.Fatal(err)
		}
		flags = append(flags, "--"+flag+"="+filepath.Join(dir, flag))
	}
	return flags
}
