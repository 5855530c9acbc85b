package compose

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The commands of docs/COMPOSE.md give two stock Atlantis replicas behind one port.
func TestReplicas(t *testing.T) {
	testutil.Long(t)
	compose := composeCommand(t)
	t.Setenv("LOCKCLUSTER_TERRAFORM", "stand-in")
	atlantis := buildAtlantisImage(t)
	images := []string{"NODE_IMAGE=" + buildImage(t), "ATLANTIS_IMAGE=" + atlantis, "PROXY_IMAGE=" + atlantis}
	t.Run("new installation", func(t *testing.T) { newStack(t, compose, images).survivesOwner() })
	t.Run("cutover", func(t *testing.T) { newStack(t, compose, images).cutsOver() })
}

func (s *stack) survivesOwner() {
	s.follow("Start two replicas")
	s.SendTo(s.url)
	p := s.Open("a")
	p.Expect("Ran Plan")
	owner := s.awaitReady(p, "")
	s.must("docker-compose kill atlantis-" + owner)
	s.awaitReady(p, owner)
	apply(p)
	s.ExpectApplied(p.Change("a"))
}

func (s *stack) cutsOver() {
	old := s.StartAtlantis()
	var pulls []*atlantistest.Pull
	for _, project := range []string{"a", "b", "c"} {
		pulls = append(pulls, s.Open(project))
		pulls[len(pulls)-1].Expect("Ran Plan")
	}
	plans := s.Ran(atlantistest.Plan)
	s.env = append(s.env, "DATA_DIR="+s.DataDir("atlantis"))
	out, err := s.run(s.t.Context(), "COMPOSE_FILE=docker-compose.yml:replicas.yml:cutover.yml docker-compose run --rm -T copy")
	if err == nil || !strings.Contains(out, "stop Atlantis first") {
		s.t.Fatalf("the copy of a running Atlantis was not refused (error: %v):\n%s", err, out)
	}
	old.Kill()

	s.SendTo(s.url)
	for i, section := range []string{"Cut over from an atlantis.db", "Switch to the cluster", "Switch back"} {
		s.follow(section)
		s.awaitReady(pulls[i], "")
		apply(pulls[i])
	}
	s.ExpectApplied(pulls[0].Change("a"), pulls[1].Change("b"), pulls[2].Change("c"))
	if now := s.Ran(atlantistest.Plan); !slices.Equal(now, plans) {
		s.t.Fatalf("planned %q, want only %q", now, plans)
	}
	s.follow("Finish")
	s.Open("a").Expect("locked by an unapplied plan from pull #1")
}

// apply skips the comments of a takeover.
func apply(p *atlantistest.Pull) {
	p.Comment("atlantis apply")
	for reply := ""; !strings.Contains(reply, "Apply complete"); {
		reply = p.Reply()
	}
}

// stack is a copy of this folder, with a shell in it and a fake forge that the replicas reach.
type stack struct {
	*atlantistest.Rig
	t   *testing.T
	dir string
	url string // of the proxy
	env []string
}

func newStack(t *testing.T, compose, images []string) *stack {
	t.Helper()
	s := &stack{Rig: atlantistest.New(t, atlantistest.Options{Projects: []string{"a", "b", "c"}}), t: t, dir: t.TempDir()}
	if err := os.CopyFS(s.dir, os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	// The wrapper adds the test's mounts to every command.
	writeFile(t, filepath.Join(s.dir, "bin", "docker-compose"),
		"#!/bin/sh\nPATH=${PATH#*:} COMPOSE_FILE=$COMPOSE_FILE:test.yml exec "+strings.Join(compose, " ")+" \"$@\"\n")
	port := strconv.Itoa(testutil.FreePort(t))
	s.url = "http://127.0.0.1:" + port
	s.env = append(slices.Clone(images), "PATH="+filepath.Join(s.dir, "bin")+":"+os.Getenv("PATH"), "PROXY_PORT="+port,
		"COMPOSE_PROJECT_NAME=lockclustertest"+port, "ELECTION_TIMEOUT=2s", "DOCKER_BUILDKIT=0", "COMPOSE_HTTP_TIMEOUT=120")
	for _, n := range nodes {
		for _, server := range []string{"REDIS", "GRPC", "HTTP"} {
			s.env = append(s.env, fmt.Sprintf("%s_%s_PORT=%d", strings.ToUpper(n), server, testutil.FreePort(t)))
		}
	}
	s.connectForge()
	t.Cleanup(func() {
		const all = "export COMPOSE_FILE=docker-compose.yml:replicas.yml:cutover.yml DATA_DIR=/unused\n"
		if t.Failed() {
			out, _ := s.run(context.Background(), all+"docker-compose logs --no-color --tail 25")
			t.Logf("what the containers wrote:\n%s", out)
		}
		if out, err := s.run(context.Background(), all+"docker-compose down --volumes --rmi local --timeout 0"); err != nil {
			t.Errorf("take the containers down: %v\n%s", err, out)
		}
	})
	return s
}

// connectForge shares the rig's directory with the replicas. The forge listens on this machine's loopback, so
// each replica forwards that port of its own loopback through a Unix socket.
func (s *stack) connectForge() {
	t, shared := s.t, filepath.Dir(filepath.Dir(s.DataDir("any")))
	socket := filepath.Join(shared, "forge.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go forward(l, s.Forge.Host)
	writeFile(t, filepath.Join(shared, "plan.log"), "")
	writeFile(t, filepath.Join(shared, "apply.log"), "")
	must(t, "mkdir", "-p", filepath.Dir(s.DataDir("any")))
	must(t, "chmod", "-R", "a+rwX", shared)

	start := filepath.Join(s.dir, "start")
	writeFile(t, filepath.Join(start, "forge.sh"), "#!/bin/sh\nhaproxy -D -f /docker-entrypoint.d/forge.cfg\n")
	writeFile(t, filepath.Join(start, "forge.cfg"), fmt.Sprintf("global\n maxconn 100\nlisten forge\n bind %s\n server forge unix@%s\n"+
		" timeout connect 1m\n timeout client 5m\n timeout server 5m\n", s.Forge.Host, socket))
	mounts := fmt.Sprintf(`{volumes: ["%s:%[1]s", "%s:/docker-entrypoint.d"]}`, shared, start)
	writeFile(t, filepath.Join(s.dir, "test.yml"), fmt.Sprintf("version: \"3.8\"\nservices:\n  atlantis-a: %s\n  atlantis-b: %[1]s\n", mounts))

	settings := append(s.Env(), "PATH="+filepath.Join(shared, "bin")+":/usr/local/bin:/bin", "HOME=/home/atlantis")
	for _, flag := range s.Flags("overridden") {
		name, value, _ := strings.Cut(strings.TrimPrefix(flag, "--"), "=")
		settings = append(settings, "ATLANTIS_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))+"="+value)
	}
	writeFile(t, filepath.Join(s.dir, "atlantis.env"), strings.Join(settings, "\n")+"\n")
}

func forward(l net.Listener, to string) {
	for {
		in, err := l.Accept()
		if err != nil {
			return
		}
		out, err := net.Dial("tcp", to)
		if err != nil {
			_ = in.Close()
			continue
		}
		for _, ends := range [][2]net.Conn{{in, out}, {out, in}} {
			go func() {
				_, _ = io.Copy(ends[0], ends[1])
				_ = ends[0].Close()
			}()
		}
	}
}

// run runs a script. Its COMPOSE_FILE stays set for the next one.
func (s *stack) run(ctx context.Context, script string) (string, error) {
	const prelude = `cd "$0"; [ ! -f files ] || . ./files; trap 'echo "export COMPOSE_FILE=$COMPOSE_FILE" >files' EXIT` + "\n"
	return runWithin(ctx, 2*commandTimeout, s.env, "sh", "-ec", prelude+script, s.dir)
}

func (s *stack) must(script string) {
	s.t.Helper()
	if out, err := s.run(s.t.Context(), script); err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// follow runs the first commands after a heading of the page.
func (s *stack) follow(heading string) {
	s.t.Helper()
	page, err := os.ReadFile("../../docs/COMPOSE.md")
	block := regexp.MustCompile("(?s)# " + regexp.QuoteMeta(heading) + "\n.*?```sh\n(.*?)```").FindSubmatch(page)
	if block == nil {
		s.t.Fatalf("docs/COMPOSE.md has no commands under %q (error: %v)", heading, err)
	}
	s.must(string(block[1]))
}

// awaitReady waits until a pull request is ready at a replica other than former, and returns that replica.
func (s *stack) awaitReady(p *atlantistest.Pull, former string) (owner string) {
	s.t.Helper()
	testutil.WaitFor(s.t, failoverTimeout, func() error {
		out, err := s.run(s.t.Context(), "docker-compose exec -T n1 lockcluster pulls list -o json 2>/dev/null")
		var pulls []struct {
			Pull         int
			Owner, State string
		}
		if err == nil {
			err = json.Unmarshal([]byte(out), &pulls)
		}
		for _, got := range pulls {
			if owner = got.Owner; got.Pull == p.Number && got.State == "ready" && owner != former {
				return nil
			}
		}
		return fmt.Errorf("#%d is not ready: %s (error: %w)", p.Number, out, err)
	})
	return owner
}
