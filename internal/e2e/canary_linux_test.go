package e2e

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Neither a token nor the cluster key is in anything that the nodes write, show or say: not where they are right, and
// not where they are refused.
func TestSecretsStayWhereTheyBelong(t *testing.T) {
	testutil.Long(t)
	s, setup := prepareSecured(t, "--log-level", "debug")
	s.Nodes = setup.Start(t)
	right, wrong := s.addUser(t, "canary", "--role", "operator"), auth.NewToken()
	key := s.keys[0]
	secrets := map[string][]byte{
		"the token": []byte(right), "a wrong token": []byte(wrong),
		"the cluster key": []byte(key.Text()), "the key's bytes": key[:], "the key in hexadecimal": []byte(hex.EncodeToString(key[:])),
	}
	out, err := s.Run(t.Context(), "tls", "ca")
	if err != nil {
		t.Fatal(err)
	}
	config, err := auth.ClientConfig(out)
	if err != nil {
		t.Fatal(err)
	}
	said := map[string][]byte{}
	web := config.Clone()
	web.NextProtos = nil
	pages := &http.Client{Transport: &http.Transport{TLSClientConfig: web}}
	for _, token := range []string{right, wrong} {
		c, err := client.New(client.Config{Endpoints: s.GRPC(), TLS: config, Token: token})
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: lockcluster.DefaultNamespace, Key: "k", Value: []byte("v")})
		said["the error of a gRPC client"] = fmt.Append(said["the error of a gRPC client"], err)
		_ = c.Close()
		nodes, paths := s.All, []string{"/", "/metrics", "/readyz?verbose", "/api/enhanced-locks/locks", "/api/enhanced-locks/migration", "/debug/goroutines"}
		if token == wrong { // each failure is answered later than the one before
			nodes, paths = nodes[:1], paths[:1]
		}
		for _, node := range nodes {
			r := redis.NewClient(&redis.Options{Addr: node.RESP, Password: token, TLSConfig: web, MaxRetries: -1})
			said["the answer to a Redis client"] = fmt.Append(said["the answer to a Redis client"], r.Set(t.Context(), "k", "v", 0).Err(), r.Info(t.Context(), "everything").String(), r.ClientList(t.Context()).String())
			_ = r.Close()
			for _, path := range paths {
				req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+node.HTTP+path, nil)
				if err != nil {
					t.Fatal(err)
				}
				req.Header.Set("Authorization", "Bearer "+token)
				resp, err := pages.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				b, err := io.ReadAll(resp.Body)
				_ = resp.Body.Close()
				if err != nil {
					t.Fatal(err)
				}
				said["page "+path] = append(said["page "+path], b...)
			}
		}
	}
	backup := filepath.Join(t.TempDir(), "backup")
	for _, args := range [][]string{
		{"user", "list"},
		{"audit"},
		{"audit", "-o", "json"},
		{"cluster", "status", "-o", "json"},
		{"config", "mapping"},
		{"locks", "list", "-o", "json"},
		{"tls", "check"},
		{"tls", "ca"},
		{"cluster", "snapshot", "save", backup},
		{"cluster", "snapshot", "inspect", backup},
	} {
		out, err := s.Run(context.WithoutCancel(t.Context()), args...)
		said["lockcluster "+strings.Join(args, " ")] = fmt.Append(out, err)
		if err != nil {
			t.Errorf("lockcluster %v: %v", args, err)
		}
	}
	files := []string{backup}
	for _, node := range s.All {
		files = append(files, node.log, fmt.Sprintf("/proc/%d/cmdline", node.cmd.Process.Pid), fmt.Sprintf("/proc/%d/environ", node.cmd.Process.Pid))
		if err := filepath.WalkDir(node.dir, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				files = append(files, path)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range files {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		said[path] = b
	}
	for where, text := range said {
		if len(text) == 0 && !strings.Contains(where, "/n") {
			t.Errorf("%s is empty", where)
		}
		for name, secret := range secrets {
			if bytes.Contains(text, secret) {
				t.Errorf("%s is in %s", name, where)
			}
		}
	}
	t.Logf("%d files and answers have none of %d forms", len(said), len(secrets))
}
