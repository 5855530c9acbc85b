package rpc

import (
	"bytes"
	"slices"
	"testing"

	"golang.org/x/net/http2"
)

// What a connection holds does not depend on where reads end.
func TestFramesSplitAnywhere(t *testing.T) {
	b := bytes.NewBufferString(http2.ClientPreface)
	f := http2.NewFramer(b, nil)
	f.WriteSettings()
	for _, id := range []uint32{1, 3, 5, 7} {
		f.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: []byte{0x83}, EndHeaders: true})
		f.WriteDataPadded(id, false, []byte{0, 0, 0}, make([]byte, 3))
		f.WriteData(id, false, []byte{0, 4, 'a', 'b'})
	}
	f.WritePing(false, [8]byte{})
	f.WriteData(1, true, nil)
	f.WriteRSTStream(3, http2.ErrCodeCancel)
	f.WriteData(3, false, []byte("dropped"))
	f.WriteDataPadded(5, false, []byte{'c', 'd', 0, 0, 0, 0, 0, 0, 0, 0, 0, 9, 'e'}, make([]byte, 1))
	const want = (5 + 6) + 7 // stream 5: an empty message and a partial one; stream 7: its first bytes
	for size := 1; size <= b.Len(); size++ {
		c := &meteredConn{in: frameScanner{skip: len(http2.ClientPreface)}, streams: map[uint32]*inbound{}}
		for read := range slices.Chunk(b.Bytes(), size) {
			c.in.scan(read, c.received)
		}
		if c.size != want || len(c.streams) != 2 {
			t.Fatalf("reads of %d bytes: %d bytes in %d streams, want %d in 2", size, c.size, len(c.streams), want)
		}
	}
}
