package rpc_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// partialSize is less than the flow-control window of a stream, so a client may send it at once.
const partialSize = 512 << 10

// frameClient writes HTTP/2 frames, which lets it stop in the middle of a request. It ignores write errors: the
// server may disconnect it at any time.
type frameClient struct {
	*http2.Framer
	conn   net.Conn
	closed chan error // receives why reading ended
	next   uint32
}

func dialFrames(t *testing.T, addr string) *frameClient {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(30 * time.Second))
	c := &frameClient{Framer: http2.NewFramer(conn, nil), conn: conn, closed: make(chan error, 1), next: 1}
	io.WriteString(conn, http2.ClientPreface)
	c.WriteSettings()
	go func() {
		_, err := io.Copy(io.Discard, conn)
		c.closed <- err
	}()
	return c
}

// call opens a stream and sends data on it in padded frames, without ending it.
func (c *frameClient) call(method string, data []byte) (stream uint32) {
	stream, c.next = c.next, c.next+2
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, h := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", method}, {":authority", "node"}, {"content-type", "application/grpc"}} {
		encoder.WriteField(hpack.HeaderField{Name: h[0], Value: h[1], Sensitive: true})
	}
	c.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true})
	for part := range slices.Chunk(data, 16_000) {
		c.WriteDataPadded(stream, false, part, make([]byte, 7))
	}
	return stream
}

func (c *frameClient) wantDisconnected(t *testing.T) {
	t.Helper()
	if err := <-c.closed; errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the server keeps the connection and its half-sent requests")
	}
}

func withPrefix(size int, message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(size)), message...)
}

func halfSent() []byte { return withPrefix(8<<20, make([]byte, partialSize)) }

func wholeRequest(t *testing.T) []byte {
	t.Helper()
	m, err := proto.Marshal(&pb.PutDocumentRequest{Key: "document", Value: make([]byte, partialSize)})
	if err != nil {
		t.Fatal(err)
	}
	return withPrefix(len(m), m)
}

func serveWithBudget(t *testing.T, size int64, stall time.Duration) (addr string, budget *backpressure.Budget) {
	t.Helper()
	budget = backpressure.NewBudget(size)
	s := rpctest.New(t, 1, func(c *rpc.Config, _ *rpc.System) { c.Budget, c.StallLimit = budget, stall })
	return s.Nodes[0].Server.GRPCAddr(), budget
}

func TestHalfSentRequestsCannotExceedTheBudget(t *testing.T) {
	t.Parallel()
	addr, budget := serveWithBudget(t, 2<<20, time.Hour)
	c := dialFrames(t, addr)
	for range 8 {
		c.call(pb.LockService_PutDocument_FullMethodName, halfSent())
	}
	c.wantDisconnected(t)
	testutil.WaitFor(t, 20*time.Second, func() bool { return budget.Used() == 0 })
	large := &pb.PutDocumentRequest{Key: "document", Value: make([]byte, 1<<20)}
	if _, err := pb.NewLockServiceClient(testutil.DialUnread(t, addr)).PutDocument(t.Context(), large); err != nil {
		t.Errorf("a large request of another client: %v", err)
	}
}

func TestStalledSenderIsDisconnected(t *testing.T) {
	t.Parallel()
	addr, budget := serveWithBudget(t, 1<<30, 500*time.Millisecond)
	var clients []*frameClient
	for _, call := range []struct {
		method string
		data   []byte
	}{
		{pb.LockService_PutDocument_FullMethodName, halfSent()},
		{pb.LockService_Session_FullMethodName, halfSent()},
		{pb.LockService_PutDocument_FullMethodName, wholeRequest(t)}, // gRPC waits for the end of the stream
		{pb.LockService_PutDocument_FullMethodName, append(wholeRequest(t), 0)},
	} {
		c := dialFrames(t, addr)
		c.call(call.method, call.data)
		clients = append(clients, c)
	}
	for _, c := range clients {
		c.wantDisconnected(t)
	}
	testutil.WaitFor(t, 20*time.Second, func() bool { return budget.Used() == 0 })
}

func TestMemoryOfRequestsIsGivenBack(t *testing.T) {
	t.Parallel()
	addr, budget := serveWithBudget(t, 1<<30, time.Hour)
	frame, err := proto.Marshal(&pb.SessionRequest{Cancelled: make([]uint64, partialSize)})
	if err != nil {
		t.Fatal(err)
	}
	put, session := pb.LockService_PutDocument_FullMethodName, pb.LockService_Session_FullMethodName
	for name, test := range map[string]struct {
		method string
		data   []byte
		end    func(c *frameClient, stream uint32)
	}{
		"completed":    {put, wholeRequest(t), func(c *frameClient, id uint32) { c.WriteData(id, true, nil) }},
		"cancelled":    {put, halfSent(), func(c *frameClient, id uint32) { c.WriteRSTStream(id, http2.ErrCodeCancel) }},
		"disconnected": {put, halfSent(), func(c *frameClient, _ uint32) { c.conn.Close() }},
		"rejected":     {put, wholeRequest(t), func(c *frameClient, id uint32) { c.WriteData(id, false, withPrefix(1<<30, nil)) }},
		"stream stays open": {session, withPrefix(len(frame), frame[:len(frame)-1]), func(c *frameClient, id uint32) {
			c.WriteData(id, false, frame[len(frame)-1:])
		}},
	} {
		t.Run(name, func(t *testing.T) {
			c := dialFrames(t, addr)
			stream := c.call(test.method, test.data)
			testutil.WaitFor(t, 20*time.Second, func() bool { return budget.Used() > partialSize/2 })
			test.end(c, stream)
			testutil.WaitFor(t, 20*time.Second, func() bool { return budget.Used() == 0 })
		})
	}
}
