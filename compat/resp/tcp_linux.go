package resp

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The states of a TCP connection in which the other end has closed it
// (include/net/tcp_states.h).
const (
	tcpClose     = 7
	tcpCloseWait = 8
	tcpLastAck   = 9
)

// tcpInfo returns what the kernel knows about c; ok is false if that is nothing.
func tcpInfo(c net.Conn) (info *unix.TCPInfo, ok bool) {
	s, ok := tcpConn(c).(syscall.Conn)
	if !ok {
		return nil, false
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return nil, false
	}
	if cerr := raw.Control(func(fd uintptr) {
		info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) // a file descriptor is an int
	}); cerr != nil || err != nil {
		return nil, false
	}
	return info, true
}

// closedByClient reports whether the end of the connection, or its reset, has
// arrived, though data before it may not have been read.
func closedByClient(c net.Conn) bool {
	info, ok := tcpInfo(c)
	return ok && (info.State == tcpClose || info.State == tcpCloseWait || info.State == tcpLastAck)
}

// delivered reports whether the client's machine has received all that was sent to
// it, while c is open on both sides or was closed by the client in good order.
func delivered(c net.Conn) bool {
	info, ok := tcpInfo(c)
	return ok && info.State != tcpClose && info.Unacked == 0 && info.Notsent_bytes == 0
}

// onItsWay reports whether the client's machine has not confirmed yet all that was sent to it.
func onItsWay(c net.Conn) bool {
	info, ok := tcpInfo(c)
	return ok && (info.Unacked > 0 || info.Notsent_bytes > 0)
}

// sinceOpened returns how long ago c was opened, if nothing was sent to the client
// yet. It counts the time for which c has waited to be accepted, and a handshake whose end
// was delayed: for the client the connection was open all that time.
func sinceOpened(c net.Conn) time.Duration {
	info, ok := tcpInfo(c)
	if !ok {
		return 0
	}
	since := time.Duration(info.Last_data_sent) * time.Millisecond
	if info.Total_retrans > 0 { // the SYN-ACK, which is sent again after a second (RFC 6298)
		since += lateAfter + time.Millisecond
	}
	return since
}
