package main

import (
	"bufio"
	"crypto/tls"
	bin "encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// savedForms are the ways in which editors and shells save a text.
var savedForms = map[string]func(text string) string{
	"plain":       func(text string) string { return text },
	"BOM":         func(text string) string { return "\ufeff" + text },
	"CRLF":        func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") },
	"blank lines": func(text string) string { return text + "\n  \n" },
	"UTF-16": func(text string) string {
		b, _ := bin.Append(nil, bin.LittleEndian, utf16.Encode([]rune("\ufeff"+text)))
		return string(b)
	},
}

func saved(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "saved")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// redisAuth returns the node's reply to AUTH; config is nil for a plain connection.
func (s *serverRun) redisAuth(t *testing.T, config *tls.Config, password string) string {
	t.Helper()
	conn := dialServer(t, s.resp)
	if config != nil {
		conn = tls.Client(conn, config)
	}
	_ = conn.SetDeadline(time.Now().Add(commandTimeout))
	fmt.Fprintf(conn, "*2\r\n$4\r\nAUTH\r\n$%d\r\n%s\r\n", len(password), password)
	reply, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(reply)
}

// Key, token, CA and password files work however they were saved.
func TestSecretFilesAsSaved(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	clusterKey := auth.NewKey().Text() + "\n"
	keyFile := saved(t, clusterKey)
	s := startServer(t, append(serverArguments(t, filepath.Join(t.TempDir(), "n1")), "--cluster-key-file", keyFile)...)
	do := func(t *testing.T, arguments ...string) answer {
		t.Helper()
		return lockclusterCommand(t, append(arguments, "--endpoints", s.grpc)...)
	}
	testutil.WaitFor(t, startTimeout, func() bool { return do(t, "locks", "list", "--cluster-key-file", keyFile).code == 0 })
	token := do(t, "user", "add", "ci", "--role", "client", "--cluster-key-file", keyFile).want(t, 0, "token").stdout
	ca := lockclusterCommand(t, "tls", "ca", "--cluster-key-file", keyFile).stdout
	config, err := auth.ClientConfig([]byte(ca))
	if err != nil {
		t.Fatal(err)
	}
	config.NextProtos = nil
	for name, form := range savedForms {
		t.Run(name+" key", func(t *testing.T) {
			do(t, "locks", "list", "--cluster-key-file", saved(t, form(clusterKey))).want(t, 0, "no locks")
		})
		t.Run(name+" token", func(t *testing.T) {
			do(t, "locks", "list", "--token-file", saved(t, form(token)), "--ca-file", saved(t, ca)).want(t, 0, "no locks")
		})
		t.Run(name+" CA", func(t *testing.T) {
			do(t, "locks", "list", "--token-file", saved(t, token), "--ca-file", saved(t, form(ca))).want(t, 0, "no locks")
		})
		t.Run(name+" password", func(t *testing.T) {
			password := "a long password of " + name
			do(t, "user", "add", strings.ToLower(name[:2]), "--role", "client", "--cluster-key-file", keyFile,
				"--password-file", saved(t, form(password+"\n"))).want(t, 0, "")
			if reply := s.redisAuth(t, config, password); reply != "+OK" {
				t.Error(reply)
			}
		})
	}
	// Kubernetes passes a secret made from a file on byte for byte.
	t.Run("file in the Go client", func(t *testing.T) {
		c, err := client.New(client.Config{Endpoints: []string{s.grpc}, TLS: config, Token: token})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Status(t.Context(), false); err != nil {
			t.Error(err)
		}
	})
	t.Run("file as Redis password", func(t *testing.T) {
		bare := strings.TrimSpace(token)
		for password, want := range map[string]string{token: "+OK", "\ufeff" + bare + " \r\n": "+OK", bare + "x\n": "-WRONGPASS"} {
			if reply := s.redisAuth(t, config, password); !strings.HasPrefix(reply, want) {
				t.Errorf("%q: %s", strings.Replace(password, bare, "TOKEN", 1), reply)
			}
		}
	})
}

// A setting that cannot work is rejected by name, before a node starts with it.
func TestImpossibleSettings(t *testing.T) {
	t.Parallel()
	file := saved(t, auth.NewKey().Text())
	for _, c := range []struct{ yaml, want string }{
		{"tls-names: locks.example.com:6379", "tls-names"},
		{"tls-names: a.example b.example", "tls-names"},
		{"tls-names: bücher.example", "tls-names"},
		{"grpc-addr: 127.0.0.1:71OO", "grpc-addr"},
		{"grpc-advertise: host:0", "grpc-advertise"},
		{"resp-advertise: a b:1", "resp-advertise"},
		{"grpc-addr: 0.0.0.0:7000", "--raft-addr and --grpc-addr"},
		{"data-dir: " + file, "--data-dir"},
		{"data-dir: " + file + "/below", "--data-dir"},
		{"data-dir: ~/data", "--data-dir"},
		{"legacy-boltdb: ~/atlantis.db", "--legacy-boltdb"},
		{"legacy-boltdb: .", "--legacy-boltdb"},
		{"legacy-redis: redis://127.0.0.1:7300", "--legacy-redis"},
		{"resp-password-file: /dev/null", "--resp-password-file /dev/null is not a regular file"},
		{"locks:\n  retries: \"3\"", "leave out the quotes"},
		{"enhanced-locking:\n  migration:\n    rollback-threshold: \"0.05\"", "leave out the quotes"},
		{"enhanced-locking:\n  migration:\n    rollback-threshold: \"5\"", "5 % is 0.05"},
		{"locks:\n\ttimeout: 3s", ":2: the line is indented with a tab"},
		{"locks:\n  timeout: 3s\n\tretries: 3", ":3: the line is indented with a tab"},
		{"tls-names: [\"*.example.com\", locks_1, \"::1\", Locks.Example.]", "is valid"},
	} {
		text := c.yaml + "\nnode-id: n1\ninitial-cluster: n1=127.0.0.1:7000\n"
		if !strings.Contains(text, "data-dir") {
			text += "data-dir: " + t.TempDir() + "\n"
		}
		if !strings.Contains(text, "resp-password-file") {
			text += "cluster-key-file: " + file + "\n"
		}
		a := lockclusterCommand(t, "config", "validate", saved(t, text))
		if (a.code == 0) != (c.want == "is valid") || !strings.Contains(a.stdout+a.stderr, c.want) {
			t.Errorf("%q: want %q, got %s", c.yaml, c.want, a)
		}
	}
}

// Repositories that differ only in case are one to GitHub, and have separate locks in Atlantis.
func TestValidateWarnsOfCase(t *testing.T) {
	t.Parallel()
	s := startServer(t, serverArguments(t, filepath.Join(t.TempDir(), "n1"))...)
	s.waitServing(t)
	for pull, repo := range []string{"Acme/Infra", "acme/infra", "acme/other"} {
		lockclusterCommand(t, "locks", "acquire", repo+"/./default/", "--pull", fmt.Sprint(pull+1), "--endpoints", s.grpc).want(t, 0, "acquired")
	}
	a := lockclusterCommand(t, "locks", "validate", "--endpoints", s.grpc).want(t, 0, "Acme/Infra, acme/infra differ only in case")
	if strings.Count(a.stdout, "differ only in case") != 2 {
		t.Errorf("want a warning for each of the two locks: %s", a)
	}
}

// A client that starts TLS on a node without a cluster key leaves a line in its log, on every port.
func TestTLSOnPlainPortIsLogged(t *testing.T) {
	t.Parallel()
	arguments := serverArguments(t, filepath.Join(t.TempDir(), "n1"))
	s := startServer(t, arguments...)
	s.waitServing(t)
	for port, addr := range map[string]string{"Redis": s.resp, "gRPC": s.grpc, "HTTP": s.http, "raft": arguments[slices.Index(arguments, "--raft-addr")+1]} {
		t.Run(port, func(t *testing.T) {
			conn := dialServer(t, addr)
			_ = conn.SetDeadline(time.Now().Add(logTimeout))
			if err := tls.Client(conn, &tls.Config{ServerName: "localhost"}).Handshake(); err == nil || os.IsTimeout(err) {
				t.Errorf("handshake: %v", err)
			}
			testutil.WaitFor(t, logTimeout, func() bool {
				return slices.ContainsFunc(strings.Split(s.log.String(), "\n"), func(line string) bool {
					return strings.Contains(line, port) && strings.Contains(line, "TLS handshake") && strings.Contains(line, "--cluster-key-file")
				})
			})
		})
	}
}

const logTimeout = 10 * time.Second
