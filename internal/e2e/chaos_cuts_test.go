package e2e

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// A cut stops what one sends to the other, and nothing that goes back.
func TestCutsAreOneWay(t *testing.T) {
	testutil.Long(t)
	n, err := startNetwork(t, "n1", "n2")
	if err != nil {
		fmt.Fprintln(os.Stderr, "NOT RUN: cuts of the network:", err)
		t.Skip(err)
	}
	sockets := map[string]*net.UDPConn{
		"n1": n.nodes["n1"].listen(t, n.nodes["n1"].address), "n2": n.nodes["n2"].listen(t, n.nodes["n2"].address),
		theClients: listen(t, n.callerHost(1)), theLegacy: listen(t, n.legacyHost()),
	}
	send := func(from, to, text string) {
		// What is dropped on its way out is an error here.
		_, _ = sockets[from].WriteTo([]byte(text), sockets[to].LocalAddr())
	}
	arrives := func(from, to, text string) {
		t.Helper()
		b := make([]byte, 100)
		_ = sockets[to].SetReadDeadline(time.Now().Add(time.Minute))
		if size, _, err := sockets[to].ReadFrom(b); err != nil || string(b[:size]) != text {
			t.Errorf("from %s to %s: got %q, %v, want %q", from, to, b[:size], err, text)
		}
	}
	for _, way := range []cut{{"n1", "n2"}, {"n1", theClients}, {theClients, "n1"}, {theLegacy, "n2"}, {"n2", theLegacy}} {
		if err := n.set(way); err != nil {
			t.Fatal(err)
		}
		send(way.from, way.to, "while cut")
		send(way.to, way.from, "back")
		arrives(way.to, way.from, "back")
		if err := n.set(); err != nil {
			t.Fatal(err)
		}
		send(way.from, way.to, "healed")
		arrives(way.from, way.to, "healed")
	}
}

func listen(t *testing.T, host string) *net.UDPConn {
	t.Helper()
	c, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(host)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// listen is the function of that name in the namespace: a socket stays in that in
// which it was made.
func (ns *namespace) listen(t *testing.T, host string) *net.UDPConn {
	t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	here, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		t.Fatal(err)
	}
	defer here.Close()
	there, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", ns.pid))
	if err != nil {
		t.Fatal(err)
	}
	defer there.Close()
	if err := unix.Setns(int(there.Fd()), unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := unix.Setns(int(here.Fd()), unix.CLONE_NEWNET); err != nil {
			panic(err) // this thread would go on elsewhere
		}
	}()
	return listen(t, host)
}
