package auth

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func writeKeys(t *testing.T, path string, keys ...Key) {
	t.Helper()
	text := "# a cluster\n\n"
	for _, k := range keys {
		text += k.Text() + "\n"
	}
	// In place of the old file, as platforms do it.
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

func newFile(t *testing.T, keys ...Key) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "cluster.key")
	writeKeys(t, path, keys...)
	return path
}

func mustOpen(t *testing.T, o Options) *Certificates {
	t.Helper()
	c, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// The authority follows from the key alone: clients that have its certificate need no other one, wherever
// that was printed.
func TestAuthorityFollowsFromKey(t *testing.T) {
	k := Key{1, 2, 3}
	a, b := mustOpen(t, Options{KeyFile: newFile(t, k), Node: "n1"}), mustOpen(t, Options{KeyFile: newFile(t, k)})
	if string(a.CAs()) != string(b.CAs()) {
		t.Error("two processes with one key print other certificates")
	}
	if other := mustOpen(t, Options{KeyFile: newFile(t, Key{1, 2, 4})}); string(a.CAs()) == string(other.CAs()) {
		t.Error("another key has the same certificate")
	}
	if got := len(strings.Split(string(mustOpen(t, Options{KeyFile: newFile(t, k, NewKey())}).CAs()), "BEGIN")) - 1; got != 2 {
		t.Errorf("%d certificates for two keys", got)
	}
}

// A key never shows, in no form in which a program may print it.
func TestKeyIsNotShown(t *testing.T) {
	k := NewKey()
	secret := strings.TrimPrefix(k.Text(), keyPrefix)
	for _, format := range []string{"%v", "%+v", "%#v", "%s", "%q"} {
		if got := fmt.Sprintf(format, k); strings.Contains(got, secret) || len(got) > 20 {
			t.Errorf("%s shows %s", format, got)
		}
	}
	path := filepath.Join(t.TempDir(), "key")
	for name, text := range map[string]string{
		"empty": "", "comment": "# none", "cut": k.Text()[:40], "no prefix": secret, "twice": k.Text() + "\n" + k.Text(),
		"three": k.Text() + "\n" + NewKey().Text() + "\n" + NewKey().Text(), "too large": strings.Repeat("#", keyFileSizeMax+1),
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(Options{KeyFile: path}); err == nil || strings.Contains(err.Error(), secret[:20]) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// port serves one connection after the other: it sends back what it reads.
func port(t *testing.T, c *Certificates) (addr string, accepted <-chan *Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	served := make(chan *Conn, 100)
	secured := c.Listen(l, []byte("TLS, please"))
	go func() {
		for {
			conn, err := secured.Accept()
			if err != nil {
				return
			}
			served <- conn.(*Conn)
			go func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	return l.Addr().String(), served
}

func echo(c net.Conn, text string) error {
	_ = c.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := c.Write([]byte(text)); err != nil {
		return err
	}
	b := make([]byte, len(text))
	if _, err := io.ReadFull(c, b); err != nil {
		return err
	}
	if string(b) != text {
		return fmt.Errorf("got %q", b)
	}
	return nil
}

// Two nodes know each other by their ids, and an administrator is known as one. Who has another key, no
// certificate, or speaks no TLS gets nowhere.
func TestNodesKnowEachOther(t *testing.T) {
	file := newFile(t, NewKey())
	addr, accepted := port(t, mustOpen(t, Options{KeyFile: file, Node: "n1"}))
	for node, want := range map[string]Identity{
		"n2": {Name: "n2", Role: lockcluster.RoleNode}, "": {Name: KeyHolder, Role: lockcluster.RoleAdmin},
	} {
		c, err := mustOpen(t, Options{KeyFile: file, Node: node}).Dial(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		if err := echo(c, "hello"); err != nil {
			t.Fatal(err)
		}
		if node, known := c.(*Conn).Peer(); node != "n1" || !known {
			t.Errorf("the other end is %q, %t", node, known)
		}
		proof := (<-accepted).Proof()
		if who, err := NewUsers(false).Identify(&proof); err != nil || who.Name != want.Name || who.Role != want.Role {
			t.Errorf("got %+v, %v, want %+v", who, err, want)
		}
		c.Close()
	}
	if _, err := mustOpen(t, Options{KeyFile: newFile(t, NewKey()), Node: "n2"}).Dial(t.Context(), addr); err == nil || !strings.Contains(err.Error(), "another cluster key") {
		t.Errorf("with another key: %v", err)
	}
	<-accepted
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_, _ = c.Write([]byte("PING\r\n"))
	_ = c.(*net.TCPConn).CloseWrite()
	if b, _ := io.ReadAll(c); string(b) != "TLS, please" {
		t.Errorf("without TLS: %q", b)
	}
	<-accepted
	anonymous, err := tls.Dial("tcp", addr, &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		t.Fatal(err)
	}
	defer anonymous.Close()
	if err := echo(anonymous, "hello"); err != nil {
		t.Fatal(err)
	}
	nobody := <-accepted
	proof := nobody.Proof()
	if _, err := NewUsers(false).Identify(&proof); !errors.Is(err, lockcluster.ErrUnauthenticated) {
		t.Errorf("without a certificate: %v", err)
	}
	if node, known := nobody.Peer(); node != "" || !known {
		t.Errorf("without a certificate: node %q, %t", node, known)
	}
}

// While a cluster learns to encrypt, nodes with a key and nodes without one talk to each other in both directions.
func TestPlainAndEncryptedNodesTalk(t *testing.T) {
	file := newFile(t, NewKey())
	learning := mustOpen(t, Options{KeyFile: file, Node: "n1", Plain: true})
	addr, _ := port(t, learning)
	old, err := net.Dial("tcp", addr) // a node without a key
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	if err := echo(old, "hello"); err != nil {
		t.Error(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0") // and one to be called, which ends what it does not know
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			b := make([]byte, 5)
			if _, err := io.ReadFull(c, b); err == nil && string(b) == "hello" {
				_, _ = c.Write(b)
			}
			c.Close()
		}
	}()
	c, err := learning.Dial(t.Context(), l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := echo(c, "hello"); err != nil {
		t.Error(err)
	}
}

// A key is exchanged without a moment in which two nodes cannot talk, and who only has the old one is
// cut off when it goes, open connections included.
func TestKeyIsExchanged(t *testing.T) {
	testutil.Long(t)
	before, after := NewKey(), NewKey()
	file := newFile(t, before)
	var log testutil.Log
	addr, _ := port(t, mustOpen(t, Options{KeyFile: file, Node: "n1", Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	other := newFile(t, before)
	n2 := mustOpen(t, Options{KeyFile: other, Node: "n2"})
	talks := func(c *Certificates) error {
		conn, err := c.Dial(t.Context(), addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		return echo(conn, "hello")
	}
	thief := mustOpen(t, Options{KeyFile: newFile(t, before), Node: "n2"})
	open, err := thief.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	client, err := ClientConfig(thief.CAs()) // of somebody who shows no certificate, an Atlantis for example
	if err != nil {
		t.Fatal(err)
	}
	atlantis, err := tls.Dial("tcp", addr, client)
	if err != nil {
		t.Fatal(err)
	}
	defer atlantis.Close()
	if err := errors.Join(echo(open, "hello"), echo(atlantis, "hello")); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct{ n1, n2 []Key }{
		{[]Key{before, after}, []Key{before}},
		{[]Key{before, after}, []Key{before, after}},
		{[]Key{after, before}, []Key{before, after}},
		{[]Key{after, before}, []Key{after, before}},
		{[]Key{after}, []Key{after, before}},
		{[]Key{after}, []Key{after}},
	} {
		writeKeys(t, file, step.n1...)
		writeKeys(t, other, step.n2...)
		time.Sleep(filesPause + 10*time.Millisecond) // both look again then
		for range 3 {
			if err := talks(n2); err != nil {
				t.Fatalf("step %d: %v", i, err)
			}
		}
	}
	if err := talks(thief); err == nil {
		t.Error("the old key still opens the port")
	}
	if err := talks(mustOpen(t, Options{KeyFile: newFile(t, before, after)})); err != nil {
		t.Errorf("with a key file of the middle of the exchange: %v", err)
	}
	if err := echo(open, "hello"); err == nil {
		t.Error("a connection by the old key stays open")
	}
	if err := echo(atlantis, "hello"); err == nil {
		t.Error("a client that knows the node by the old key fails only when it connects again")
	}
	if conn, err := tls.Dial("tcp", addr, client); err == nil {
		conn.Close()
		t.Error("a client knows the node by a key that has gone")
	}
	testutil.WaitFor(t, 10*time.Second, func() error {
		if text := log.String(); !strings.Contains(text, "client does not know the certificate") {
			return fmt.Errorf("the log says nothing of such a client: %s", text)
		}
		return nil
	})
}

// Whoever has only the old key is cut off when it goes, also if his certificate names the new key as its issuer, or if he
// shows it only after the exchange in a handshake that he began before.
func TestOldKeyEndsWhateverWasPrepared(t *testing.T) {
	before, after := NewKey(), NewKey()
	file := newFile(t, before, after)
	server := mustOpen(t, Options{KeyFile: file, Node: "n1"})
	addr, accepted := port(t, server)
	old, err := newAuthority(before)
	if err != nil {
		t.Fatal(err)
	}
	next, err := newAuthority(after) // of which the test uses only what the nodes show to everybody
	if err != nil {
		t.Fatal(err)
	}
	dial := func(as *authority, show func()) *tls.Conn {
		t.Helper()
		own, err := as.issue("n2", nil)
		if err != nil {
			t.Fatal(err)
		}
		c, err := tls.Dial("tcp", addr, &tls.Config{
			ServerName: nodeName, InsecureSkipVerify: true,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				show()
				return own, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	names := *old.cert
	names.SubjectKeyId = next.cert.SubjectKeyId
	misnamed := dial(&authority{cert: &names, key: old.key}, func() {})
	if err := echo(misnamed, "hello"); err != nil {
		t.Fatal(err)
	}
	listener := <-accepted
	late := dial(old, func() {
		writeKeys(t, file, after)
		testutil.WaitFor(t, 10*time.Second, func() bool { return string(server.CAs()) == string(next.pem()) })
	})
	if _, err := listener.Write([]byte("news")); err == nil {
		t.Error("somebody who sends nothing is still told everything")
	}
	if err := echo(misnamed, "hello"); err == nil {
		t.Error("a connection stays open whose certificate names the new key, and is signed by the old one")
	}
	if err := echo(late, "hello"); err == nil {
		t.Error("a connection stays open whose certificate by the old key was shown after the exchange")
	}
}

// A file that cannot be used changes nothing: the node goes on with what it had, and says so until the file can be used.
func TestBadFileChangesNothing(t *testing.T) {
	file := newFile(t, NewKey())
	c := mustOpen(t, Options{KeyFile: file, Node: "n1"})
	want := string(c.CAs())
	if err := os.WriteFile(file, []byte("half a k"), 0o600); err != nil {
		t.Fatal(err)
	}
	time.Sleep(filesPause + 10*time.Millisecond)
	if string(c.CAs()) != want || !strings.Contains(c.Problem(), file) {
		t.Errorf("it has other certificates, or does not name the file: %q", c.Problem())
	}
	writeKeys(t, file, NewKey())
	time.Sleep(filesPause + 10*time.Millisecond)
	if c.Problem() != "" || string(c.CAs()) == want {
		t.Errorf("the new key is not used: %q", c.Problem())
	}
}

// Each request takes the role that the table of request types says, in its own namespace, and so does what is
// within it.
func TestRolesOfRequests(t *testing.T) {
	for _, typ := range command.Types() {
		for role := lockcluster.RoleViewer; role <= lockcluster.RoleNode; role++ {
			who := &Identity{Name: "ann", Role: role}
			if err := who.MaySend(typ.Zero); (err == nil) != (role >= typ.Permission) || err != nil && !errors.Is(err, lockcluster.ErrDenied) {
				t.Errorf("%s by %s: %v", typ.Name, role, err)
			}
		}
	}
	ann := &Identity{Name: "ann", Role: lockcluster.RoleAdmin, Namespaces: []string{"db1"}}
	document := func(ns string) lockcluster.Request { return lockcluster.PutDocument{Namespace: ns, Key: "k"} }
	for _, c := range []struct {
		req lockcluster.Request
		may bool
	}{
		{document("db1"), true},
		{document("default"), false},
		{lockcluster.Txn{Namespace: "db1", Requests: []lockcluster.Request{document("db1"), document("default")}}, false},
		{lockcluster.SetConfig{}, false}, // it is for all namespaces
		{lockcluster.PutUser{}, false},
	} {
		if err := ann.MaySend(c.req); (err == nil) != c.may {
			t.Errorf("%+v: %v", c.req, err)
		}
	}
	if err := Guard(context.Background(), document("db1")); !errors.Is(err, lockcluster.ErrUnauthenticated) {
		t.Errorf("a request of nobody: %v", err)
	}
}

// A token is good until its user is removed or has another one.
func TestUsers(t *testing.T) {
	u := NewUsers(false)
	token := NewToken()
	hash := HashToken(token)
	u.Replace([]lockcluster.User{{Name: "ann", Role: lockcluster.RoleClient, Tokens: [][]byte{hash[:]}}})
	proof, wrong := TokenProof(token), TokenProof(NewToken())
	if who, err := u.Identify(&proof); err != nil || who.Name != "ann" {
		t.Errorf("%+v, %v", who, err)
	}
	if _, err := u.Identify(&wrong); !errors.Is(err, lockcluster.ErrUnauthenticated) {
		t.Errorf("a wrong token: %v", err)
	}
	u.Replace(nil)
	if _, err := u.Identify(&proof); !errors.Is(err, lockcluster.ErrUnauthenticated) {
		t.Errorf("after the user was removed: %v", err)
	}
	u.CatchUp = func(context.Context) error { return errors.New("no other node answers") }
	if _, err := u.Recognize(t.Context(), &proof); !errors.Is(err, lockcluster.ErrNoLeader) || errors.Is(err, lockcluster.ErrUnauthenticated) {
		t.Errorf("a node that cannot know all users: %v", err)
	}
}

// Whoever fails again and again waits longer and longer, others of another address do not, and the memory of it is bounded.
func TestFailuresAreSlowed(t *testing.T) {
	var s slowing
	now := time.Now()
	last := time.Duration(-1)
	for i := range 20 {
		pause := s.failed("a", now)
		if pause < last || i < slowFrom && pause != 0 || pause > slowMax {
			t.Errorf("failure %d waits %s after %s", i, pause, last)
		}
		last = pause
	}
	if last != slowMax {
		t.Errorf("it ends at %s", last)
	}
	if pause := s.failed("b", now); pause != 0 {
		t.Errorf("another address waits %s", pause)
	}
	if pause := s.failed("a", now.Add(slowForget+1)); pause != 0 {
		t.Errorf("after a while it waits %s", pause)
	}
	for i := range 10 * slowHosts {
		s.failed(fmt.Sprint(i), now)
	}
	if len(s.hosts) > slowHosts {
		t.Errorf("%d addresses are remembered", len(s.hosts))
	}
}

// Whoever checks the keys of a node hears of each that it accepts, also of one that he does not have.
func TestProbeNamesForeignKeys(t *testing.T) {
	former, now := NewKey(), NewKey()
	node := mustOpen(t, Options{KeyFile: newFile(t, now, former), Node: "n1"})
	addr, _ := port(t, node)
	admin := mustOpen(t, Options{KeyFile: newFile(t, now)})
	ctx, cancel := context.WithTimeout(t.Context(), time.Second) // what answers there does not speak first
	defer cancel()
	shown, accepted, err := admin.Probe(ctx, addr)
	if ids := node.KeyIDs(); err != nil || shown != ids[0] || !slices.Contains(accepted, ids[1]) {
		t.Errorf("known by %s, accepts %q, %v; want that it accepts %q", shown, accepted, err, ids)
	}
}

// Keys and tokens are taken out of what is printed.
func TestWithoutSecrets(t *testing.T) {
	key, token := NewKey().Text(), NewToken()
	text := "read " + key + ": no such file; " + token + " is no name"
	if got := WithoutSecrets(text); got != "read lockcluster-key-...: no such file; lockcluster-token-... is no name" || !HasSecret(text) || HasSecret(got) {
		t.Errorf("%q", got)
	}
}
