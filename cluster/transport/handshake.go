package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/plainport"
)

// The handshake on a connection between two rafts. Each end sends this magic, and then,
// each with its length (1 byte) before it, the id of its cluster, its own node id, and
// the id of the node that it wants to reach. The node that dials sends first. The other
// one wants no particular node, and sends its ids only to a node that has named its
// cluster. Version history: "LCRAFT\x00\x01" first version.
const (
	handshakeMagic = "LCRAFT\x00\x01"
	// EncryptsMagic is what a node that encrypts its connections sends to one that does not.
	EncryptsMagic    = "LCRAFT\x00K"
	handshakeTimeout = 5 * time.Second
	// handshakesMax is how many accepted connections may be in their handshake. A member
	// sends at once, so if there are more the oldest is closed: connections that send
	// nothing keep no member out. They are fewer if the process may open few files.
	handshakesMax = 256
)

var (
	errOtherCluster = errors.New("belongs to another cluster")
	errOtherNode    = errors.New("is another node than was wanted")
	// ErrEncrypts means that a node encrypts its connections, and this one does not.
	ErrEncrypts = errors.New("it has a cluster key, and this node has none")
	// errNoCluster closes the raft port of a joining node that was not added yet: to raft,
	// the first entries of two clusters look the same, and those of another would stay.
	errNoCluster = errors.New("this node has not been told its cluster yet")
)

// wrongPeerError is why a dialled node is not the wanted one; it wraps [errOtherCluster] or [errOtherNode].
type wrongPeerError struct {
	address raft.ServerAddress
	err     error
}

func (e *wrongPeerError) Error() string {
	advice := "remove the member that has this address"
	if errors.Is(e.err, errOtherNode) {
		advice = "stop that one if it was removed, or give one of them another address"
	}
	return fmt.Sprintf("the node at %s %v; %s", e.address, e.err, advice)
}

func (e *wrongPeerError) Unwrap() error { return e.err }

// handshake is what one end of a connection sends.
type handshake struct {
	cluster string
	node    string
	wanted  string // empty: no particular node
}

// peerAddress is the address that the layer is to dial for a node: with its id, so
// that raft also keeps the connections to two nodes apart that had one address.
func peerAddress(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + "@" + address
}

func splitPeer(peer raft.ServerAddress) (id string, address raft.ServerAddress) {
	if id, addr, ok := strings.Cut(string(peer), "@"); ok {
		return id, raft.ServerAddress(addr)
	}
	return "", peer
}

// handshakeLayer connects raft to the node that it wants to reach, and rejects nodes of
// other clusters. Raft knows the others by address alone. A leader that still has the
// address of a node that is gone would overwrite the log of the current owner of the
// address, if its term is greater; and what a removed node acknowledges at the address
// of its successor would count for the successor, which lacks the entries.
type handshakeLayer struct {
	raft.StreamLayer
	node     string        // this one
	cluster  func() string // its cluster, empty while a joining node was not added
	timeout  time.Duration
	most     int // connections in their handshake
	logger   *slog.Logger
	rejected *lineLimit // of the log, by host

	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	accepted chan net.Conn
	failed   chan error

	mu      sync.Mutex // guards pending
	pending []net.Conn // accepted, in their handshake, the oldest first
}

// newHandshakeLayer wraps inner, which it closes. timeout is of one handshake.
func newHandshakeLayer(inner raft.StreamLayer, node string, cluster func() string, timeout time.Duration, l *slog.Logger) *handshakeLayer {
	h := &handshakeLayer{
		StreamLayer: inner, node: node, cluster: cluster, timeout: timeout, most: backpressure.ConnectionsMax(handshakesMax, backpressure.HandshakeShare), logger: l, rejected: newLineLimit(linePause),
		accepted: make(chan net.Conn), failed: make(chan error),
	}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.wg.Go(h.acceptAll)
	return h
}

// Dial implements [raft.StreamLayer]. The address may be a [peerAddress].
func (h *handshakeLayer) Dial(peer raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	wanted, address := splitPeer(peer)
	if h.cluster() == "" {
		return nil, errNoCluster
	}
	c, err := h.StreamLayer.Dial(address, timeout)
	if err != nil {
		return nil, err
	}
	err = h.inTime(c, func() error {
		if err := sendHandshake(c, handshake{h.cluster(), h.node, wanted}); err != nil {
			return err
		}
		other, err := readHandshake(c)
		if err == nil {
			err = certify(c, other)
		}
		if err != nil {
			return err
		}
		wrong := ""
		if wanted != "" && other.node != wanted {
			wrong = fmt.Sprintf("it is %.64q, not %s", other.node, wanted)
		}
		return h.check(other, wrong)
	})
	switch {
	case errors.Is(err, errOtherCluster), errors.Is(err, errOtherNode):
		return nil, &wrongPeerError{address, err}
	case err != nil:
		return nil, fmt.Errorf("handshake with the node at %s: %w", address, err)
	}
	return c, nil
}

// Accept implements [net.Listener].
func (h *handshakeLayer) Accept() (net.Conn, error) {
	select {
	case c := <-h.accepted:
		return c, nil
	case err := <-h.failed:
		return nil, err
	case <-h.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (h *handshakeLayer) Close() error {
	h.cancel()
	err := h.StreamLayer.Close()
	h.wg.Wait()
	return err
}

// acceptAll runs until Close. A connection with a slow handshake delays no other.
func (h *handshakeLayer) acceptAll() {
	for {
		c, err := h.StreamLayer.Accept()
		if err != nil {
			select {
			case h.failed <- err: // raft waits a little before it asks again
				continue
			case <-h.ctx.Done():
				return
			}
		}
		h.begin(c)
		h.wg.Go(func() { h.accept(c) })
	}
}

// begin notes that c is in its handshake, and closes the oldest if it is one too many.
func (h *handshakeLayer) begin(c net.Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pending = append(h.pending, c)
	if len(h.pending) > h.most {
		h.pending[0].Close()
		h.pending = h.pending[1:]
	}
}

// end notes that the handshake of c is over.
func (h *handshakeLayer) end(c net.Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pending = slices.DeleteFunc(h.pending, func(other net.Conn) bool { return other == c })
}

// accept reads who has dialled, answers, and hands the connection to raft.
func (h *handshakeLayer) accept(c net.Conn) {
	err := h.inTime(c, func() error {
		other, err := readHandshake(c)
		if err == nil {
			err = certify(c, other)
		}
		if err == nil {
			wrong := ""
			if other.wanted != "" && other.wanted != h.node {
				wrong = fmt.Sprintf("node %.64q of this cluster looks here for %.64q; stop this one if it was removed, or give one of them another address",
					other.node, other.wanted)
			}
			err = h.check(other, wrong)
		}
		answer := handshake{cluster: h.cluster(), node: h.node}
		switch {
		case errors.Is(err, errNoCluster):
			return err
		case errors.Is(err, errOtherCluster):
			answer = handshake{} // enough for it to report what is wrong, and nothing else
		}
		return errors.Join(err, sendHandshake(c, answer))
	})
	h.end(c)
	if err != nil {
		if errors.Is(err, errOtherCluster) || errors.Is(err, errOtherNode) || errors.Is(err, plainport.ErrTLS) {
			h.logRejected(c.RemoteAddr().String(), err)
		}
		return
	}
	select {
	case h.accepted <- &requestConn{Conn: c, patience: raftTimeout}:
	case <-h.ctx.Done():
		c.Close()
	}
}

// logRejected logs that a connection was rejected, at a limited rate for each host.
func (h *handshakeLayer) logRejected(from string, err error) {
	host, _, split := net.SplitHostPort(from)
	if split != nil {
		host = from
	}
	if leftOut, ok := h.rejected.pass(host); ok {
		h.logger.Warn("refused a connection to the raft port", "from", from, "err", err, "left_out", leftOut)
	}
}

// inTime runs f, a handshake on c, with a time limit, and closes c if it fails.
func (h *handshakeLayer) inTime(c net.Conn, f func() error) error {
	stop := context.AfterFunc(h.ctx, func() { c.Close() })
	err := c.SetDeadline(time.Now().Add(h.timeout))
	if err == nil {
		err = f()
	}
	if !stop() && err == nil {
		err = net.ErrClosed
	}
	if err == nil {
		err = c.SetDeadline(time.Time{})
	}
	if err != nil {
		c.Close()
	}
	return err
}

func sendHandshake(w io.Writer, sent handshake) error {
	b := []byte(handshakeMagic)
	for _, text := range []string{sent.cluster, sent.node, sent.wanted} {
		b = append(b, byte(len(text))) // at most 64 characters
		b = append(b, text...)
	}
	_, err := w.Write(b)
	return err
}

// readHandshake reads what the other end sends.
func readHandshake(r io.Reader) (got handshake, err error) {
	b := make([]byte, len(handshakeMagic))
	if _, err := io.ReadFull(r, b); err != nil {
		return got, err
	}
	if string(b) == EncryptsMagic {
		return got, ErrEncrypts
	}
	if b[0] == plainport.FirstOfTLS {
		return got, plainport.ErrTLS
	}
	if string(b) != handshakeMagic {
		return got, fmt.Errorf("%w, or to none: it does not speak this version's protocol between nodes", errOtherCluster)
	}
	for _, text := range []*string{&got.cluster, &got.node, &got.wanted} {
		size := make([]byte, 1)
		if _, err := io.ReadFull(r, size); err != nil {
			return got, err
		}
		b := make([]byte, size[0])
		if _, err := io.ReadFull(r, b); err != nil {
			return got, err
		}
		*text = string(b)
	}
	return got, nil
}

// certify rejects a node that has shown another one's certificate, or none, on an encrypted connection.
func certify(c net.Conn, other handshake) error {
	if c, ok := c.(certified); ok {
		if node, known := c.Peer(); known && (node == "" || node != other.node) {
			return fmt.Errorf("%w: it says that it is %.64q, and has the certificate of %.64q", errOtherCluster, other.node, node)
		}
	}
	return nil
}

// check rejects a node that does not name this cluster, and wrong otherwise, if that is
// not empty.
func (h *handshakeLayer) check(other handshake, wrong string) error {
	switch mine := h.cluster(); {
	case mine == "":
		return errNoCluster
	case other.cluster != mine:
		return fmt.Errorf("%w: it names cluster %.32q, and this is %s", errOtherCluster, other.cluster, mine)
	case wrong != "":
		return fmt.Errorf("%w: %s", errOtherNode, wrong)
	}
	return nil
}
