package config

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// valid is a node that may start.
func valid() Server {
	return Server{
		NodeID: "n1", DataDir: "/d", LogFormat: "json", LogLevel: "info",
		RaftAddr: "127.0.0.1:1", GRPCAddr: "127.0.0.1:2", HTTPAddr: "127.0.0.1:3", RESPAddr: "localhost:4",
	}
}

// What is listened on is what others are told; a wildcard takes the host from
// the initial cluster or from the raft address.
func TestAdvertise(t *testing.T) {
	s := valid()
	if err := s.Complete(); err != nil || s.RaftAdvertise != "127.0.0.1:1" || s.RESPAdvertise != "localhost:4" {
		t.Errorf("got %+v, %v", s, err)
	}
	s = valid()
	s.Insecure = true
	s.RaftAddr, s.GRPCAddr, s.HTTPAddr = "0.0.0.0:1", ":2", "[::]:3"
	s.HTTPAdvertise = "web:80"
	s.InitialCluster = "n0=a:1, n1=me.example:9"
	err := s.Complete()
	if err != nil || s.RaftAdvertise != "me.example:9" || s.GRPCAdvertise != "me.example:2" || s.HTTPAdvertise != "web:80" {
		t.Errorf("got %+v, %v", s, err)
	}
}

// A pod with the variables of the guide starts, as a founder and in the place of another one.
func TestKubernetesVariables(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/DEPLOYMENT.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Kubernetes\n")
	blocks := regexp.MustCompile("(?s)```yaml\n(env:.*?)```").FindAllStringSubmatch(section, -1)
	if len(blocks) != 2 {
		t.Fatalf("there are %d blocks with variables, want 2", len(blocks))
	}
	env := map[string]string{
		"LOCKCLUSTER_RAFT_ADDR": "0.0.0.0:7000", "LOCKCLUSTER_GRPC_ADDR": "0.0.0.0:7100", "LOCKCLUSTER_HTTP_ADDR": "0.0.0.0:7200",
		"LOCKCLUSTER_RESP_ADDR": "0.0.0.0:6379", "LOCKCLUSTER_DATA_DIR": "/var/lib/lockcluster",
	}
	for i, pod := range []string{"lockcluster-1", "lockcluster-new-0"} {
		var container struct {
			Env []struct{ Name, Value string }
		}
		if err := yaml.Unmarshal([]byte(blocks[i][1]), &container); err != nil {
			t.Fatal(err)
		}
		for _, v := range container.Env {
			env[v.Name] = strings.ReplaceAll(v.Value, "$(LOCKCLUSTER_NODE_ID)", pod)
		}
		env["LOCKCLUSTER_NODE_ID"] = pod
		var environ []string
		for name, value := range env {
			environ = append(environ, name+"="+value)
		}
		s, err := load(t, "", environ)
		if err == nil {
			err = s.Complete()
		}
		if want := pod + ".lockcluster:"; err != nil || s.RaftAdvertise != want+"7000" || s.GRPCAdvertise != want+"7100" {
			t.Errorf("%s: %v, and others are told %s and %s", pod, err, s.RaftAdvertise, s.GRPCAdvertise)
		}
		delete(env, "LOCKCLUSTER_INITIAL_CLUSTER")
	}
}

// A listener that other machines reach is refused unless --insecure says so:
// every address, each way to write it.
func TestInsecureListenerRefused(t *testing.T) {
	set := map[string]func(*Server, string){
		"--raft-addr": func(s *Server, a string) { s.RaftAddr = a },
		"--grpc-addr": func(s *Server, a string) { s.GRPCAddr = a },
		"--http-addr": func(s *Server, a string) { s.HTTPAddr = a },
		"--resp-addr": func(s *Server, a string) { s.RESPAddr = a },
	}
	for flag, set := range set {
		for _, addr := range []string{"0.0.0.0:9", ":9", "[::]:9", "192.0.2.1:9", "name.invalid:9"} {
			s := valid()
			set(&s, addr)
			if err := s.Complete(); err == nil || !strings.Contains(err.Error(), flag) || !strings.Contains(err.Error(), "--insecure") {
				t.Errorf("%s %s: got %v", flag, addr, err)
			}
		}
		for _, addr := range []string{"127.0.0.1:9", "127.8.8.8:9", "[::1]:9", "localhost:9"} {
			s := valid()
			set(&s, addr)
			if err := s.Complete(); err != nil {
				t.Errorf("%s %s: %v", flag, addr, err)
			}
		}
	}
}

// Settings that do not go together are refused with the flag to change.
func TestCompleteRefuses(t *testing.T) {
	for want, spoil := range map[string]func(*Server){
		"--node-id":            func(s *Server) { s.NodeID = "" },
		"--data-dir":           func(s *Server) { s.DataDir = "" },
		"--raft-addr":          func(s *Server) { s.RaftAddr = "7000" },
		"--http-addr":          func(s *Server) { s.HTTPAddr = "127.0.0.1:2" },
		"--resp-password-file": func(s *Server) { s.RESPUsername = "atlantis" },
		"--raft-advertise":     func(s *Server) { s.RaftAddr, s.Insecure = ":1", true },
		"--grpc-advertise":     func(s *Server) { s.GRPCAdvertise = "0.0.0.0:1" },
	} {
		s := valid()
		spoil(&s)
		if err := s.Complete(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want an error about %s, got %v", want, err)
		}
	}
}

// The password is the file's text without line breaks at its end; an empty
// file is refused rather than taken for "no password".
func TestRESPPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	for text, want := range map[string]string{"a b\n": "a b", "x\r\n": "x", "y\n\n": "y", "\ufeffw\n": "w", "z": "z"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		s := Server{RESPPasswordFile: path}
		if got, err := s.RESPPassword(); err != nil || got != want {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
	if err := os.WriteFile(path, []byte("\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := Server{RESPPasswordFile: path}
	if _, err := s.RESPPassword(); err == nil {
		t.Error("an empty password was accepted")
	}
}
