package resp

import (
	"net"
	"sync/atomic"
	"time"
)

// delivery knows whether the answers of one connection reach the client. Every
// connection may ask it. A client repeats the whole of a pipeline, so none of it was answered
// until all was.
type delivery struct {
	conn     net.Conn
	commands atomic.Uint64 // that were begun
	answered atomic.Uint64 // up to this one, when the client had sent no more
	received atomic.Uint64 // up to this one, by the client
	end      atomic.Int32  // how the connection ended
	deleted  uint64        // the newest that may have deleted a lock; the connection's own
}

const (
	endNone = 0 // it has not
	endAll  = 1 // the client had every answer
	endLost = 2 // the last answer may be lost
)

// arrived reports whether the answer to a command of that age has reached the
// client.
func (d *delivery) arrived(command uint64, age time.Duration) bool {
	switch {
	case d == lostDelivery:
		return false
	case d.received.Load() >= command:
		return true
	}
	there := age < confirmedWithin && !closedByClient(d.conn) || d.hasAll()
	switch d.end.Load() {
	case endAll:
		return true
	case endLost:
		return false
	}
	return there
}

// mayHaveGivenUp reports whether the client may repeat a command of that age whose answer has
// arrived. The machine that has confirmed it may be a proxy. Only the client's next command shows
// that it has the answer, or that it closes the connection before it can have timed out.
func (d *delivery) mayHaveGivenUp(command uint64, age time.Duration) bool {
	return age >= lateAfter && d.received.Load() < command
}

// hasAll reports whether the client has the answers to all that it has sent.
func (d *delivery) hasAll() bool {
	return d.answered.Load() == d.commands.Load() && delivered(d.conn)
}

// waits reports whether it matters if the newest answers arrive.
func (d *delivery) waits() bool { return d.deleted > d.received.Load() }

// noteRead is to be called when the client has sent something, before that is begun.
func (d *delivery) noteRead() {
	if d.waits() && d.hasAll() {
		d.received.Store(d.answered.Load())
	}
}

// lostDelivery delivers nothing.
var lostDelivery = new(delivery)

// close notes the end of the connection; it must still be open here. The newest command
// began at last.
func (d *delivery) close(last time.Time) {
	if !d.hasAll() {
		d.end.Store(endLost)
		return
	}
	if time.Since(last) < lateAfter {
		d.received.Store(d.answered.Load())
	}
	d.end.Store(endAll)
}
