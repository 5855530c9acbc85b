package rpc

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

// frame is the part of an HTTP/2 frame that one read or write contains.
type frame struct {
	kind   http2.FrameType
	flags  http2.Flags
	stream uint32
	data   []byte // of a DATA frame, without padding
	last   bool   // the frame ends with this part
}

// endsStream reports whether the sender has ended or reset the stream.
func (f frame) endsStream() bool {
	return f.last && (f.kind == http2.FrameRSTStream ||
		f.kind == http2.FrameData && f.flags.Has(http2.FlagDataEndStream) ||
		f.kind == http2.FrameHeaders && f.flags.Has(http2.FlagHeadersEndStream))
}

// frameScanner finds the frames (RFC 9113, section 4.1) in one direction of a connection. Unlike
// [http2.Framer], it neither blocks nor copies. It validates nothing: gRPC does.
type frameScanner struct {
	skip    int // bytes before the first frame
	header  [9]byte
	have    int // bytes of header
	left    int // bytes of the payload
	padding int // at the end of the payload; -1 until its length has arrived
}

// scan calls each for the frames in the next bytes of the connection.
func (s *frameScanner) scan(p []byte, each func(frame)) {
	skipped := min(s.skip, len(p))
	s.skip, p = s.skip-skipped, p[skipped:]
	for h := s.header[:]; len(p) > 0; {
		fresh := s.have < len(h)
		n := copy(h[s.have:], p)
		if s.have, p = s.have+n, p[n:]; s.have < len(h) {
			return
		}
		f := frame{kind: http2.FrameType(h[3]), flags: http2.Flags(h[4]), stream: binary.BigEndian.Uint32(h[5:]) &^ (1 << 31)}
		if fresh {
			s.left, s.padding = int(binary.BigEndian.Uint32(h)>>8), 0
			if f.kind == http2.FrameData && f.flags.Has(http2.FlagDataPadded) {
				s.padding = -1
			}
		}
		if s.padding < 0 && s.left > 0 && len(p) > 0 {
			s.padding, s.left, p = int(p[0]), s.left-1, p[1:]
		}
		n = min(len(p), s.left)
		if f.kind == http2.FrameData {
			f.data = p[:max(min(n, s.left-s.padding), 0)]
		}
		s.left, p = s.left-n, p[n:]
		if f.last = s.left == 0; f.last {
			s.have = 0
		}
		each(f)
	}
}
