package web

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// payloadMax is GitHub's limit.
	payloadMax = 25 << 20
	// bodiesMax is the budget for all bodies, from their first byte until they are released. Those above smallBodyMax
	// leave smallReserve of it free.
	bodiesMax    = 2*payloadMax + smallReserve
	smallBodyMax = 1 << 20
	smallReserve = 6 << 20
	pieceSize    = 8 << 10
	bodyTimeout  = time.Minute
)

var (
	errTooLarge = fmt.Errorf("the payload exceeds %d MiB", payloadMax>>20)
	errCrowded  = fmt.Errorf("the payloads in progress exceed %d MiB: send it again", bodiesMax>>20)
)

type piece [pieceSize]byte

var freePieces = sync.Pool{New: func() any { return new(piece) }}

// bodies keeps request bodies within bodiesMax. A sender is unauthenticated until its body is complete, so it must not
// be able to reserve memory: only bytes that have arrived count, and the oldest incomplete body makes room for others.
type bodies struct {
	mu       sync.Mutex // guards what follows, and the uploads in arriving
	used     int
	arriving []*upload // oldest first
}

// upload is a body that is being read.
type upload struct {
	all    *bodies
	pieces []*piece
	size   int
	err    error // why it was dropped
}

// read returns a request's body. The caller calls release when it no longer needs it, also after an error.
func (b *bodies) read(w http.ResponseWriter, r *http.Request) (body []byte, release func(), err error) {
	if r.ContentLength > payloadMax {
		return nil, func() {}, errTooLarge
	}
	u := &upload{all: b}
	controller := http.NewResponseController(w)
	_ = controller.SetReadDeadline(time.Now().Add(bodyTimeout))
	_, err = io.CopyBuffer(u, r.Body, make([]byte, pieceSize))
	err = cmp.Or(err, u.end())
	if err != nil {
		return nil, u.release, err
	}
	_ = controller.SetReadDeadline(time.Time{})
	body = make([]byte, u.size)
	for i, p := range u.pieces {
		copy(body[i*pieceSize:], p[:])
	}
	return body, u.release, nil
}

// discardRest sends the response, and then drops what still arrives. A close during the upload would reset the
// connection, and the sender would not see the reason.
func discardRest(w http.ResponseWriter, r *http.Request) {
	controller := http.NewResponseController(w)
	_ = controller.SetReadDeadline(time.Now().Add(eventTimeout))
	_ = controller.Flush()
	_, _ = io.CopyN(io.Discard, r.Body, 2*payloadMax)
}

// Write implements [io.Writer].
func (u *upload) Write(p []byte) (n int, err error) {
	u.all.mu.Lock()
	defer u.all.mu.Unlock()
	if u.size+len(p) > payloadMax {
		return 0, errTooLarge
	}
	for n < len(p) && u.err == nil {
		if u.size == len(u.pieces)*pieceSize {
			u.grow()
			continue
		}
		copied := copy(u.pieces[len(u.pieces)-1][u.size%pieceSize:], p[n:])
		n, u.size = n+copied, u.size+copied
	}
	return n, u.err
}

// grow adds a piece, and drops the oldest uploads until it fits. u may be one of them.
func (u *upload) grow() {
	b, limit := u.all, bodiesMax
	if u.size == 0 {
		b.arriving = append(b.arriving, u)
	} else if u.size >= smallBodyMax {
		limit -= smallReserve
	}
	u.pieces, b.used = append(u.pieces, freePieces.Get().(*piece)), b.used+pieceSize
	for b.used > limit && u.err == nil {
		oldest := b.arriving[0]
		b.arriving, oldest.err = b.arriving[1:], errCrowded
		oldest.free()
	}
}

// end protects the upload from being dropped, or returns why it has been.
func (u *upload) end() error {
	u.all.mu.Lock()
	defer u.all.mu.Unlock()
	u.all.arriving = slices.DeleteFunc(u.all.arriving, func(other *upload) bool { return other == u })
	return u.err
}

func (u *upload) release() {
	u.all.mu.Lock()
	defer u.all.mu.Unlock()
	u.free()
}

func (u *upload) free() {
	for _, p := range u.pieces {
		freePieces.Put(p)
	}
	u.all.used, u.pieces = u.all.used-len(u.pieces)*pieceSize, nil
}
