package peer

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

// serveInMemory returns a function that connects to a port in virtual time.
func serveInMemory(t *testing.T) (dial func() net.Conn) {
	t.Helper()
	inner, server := bufconn.Listen(512), &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	go server.Serve(new(Network).Listen(server, inner, nil))
	t.Cleanup(func() { server.Close() })
	return func() net.Conn {
		conn, err := inner.Dial()
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		return conn
	}
}

func request(conn net.Conn) error {
	defer synctest.Wait()
	io.WriteString(conn, "GET / HTTP/1.1\r\nHost: atlantis.example\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// A connection outlasts a load balancer's idle timeout, before its first request and after it.
func TestIdleConnectionsStayOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveInMemory(t)
		unused, used := dial(), dial()
		request(used)
		time.Sleep(4001 * time.Second)
		for name, conn := range map[string]net.Conn{"unused": unused, "used": used} {
			if err := request(conn); err != nil {
				t.Errorf("the %s connection: %v", name, err)
			}
		}
	})
}

// Beyond their limit, the connections that have been idle longest are closed.
func TestIdleConnectionsCannotFillThePort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := serveInMemory(t)
		recent, unused, used := dial(), dial(), dial()
		request(used)
		request(recent)
		for range idleMax - 1 {
			dial()
		}
		for conn, want := range map[net.Conn]bool{unused: false, used: false, recent: true} {
			if err := request(conn); (err == nil) != want {
				t.Errorf("got %v, want open: %t", err, want)
			}
		}
	})
}
