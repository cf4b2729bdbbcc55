package peer

import (
	"errors"
	"net"
	"syscall"
	"time"
)

// Socket options of tcp(7) that package syscall does not name.
const (
	tcpUserTimeout  = 0x12 // milliseconds that sent data may stay unacknowledged
	tcpNotSentLowat = 0x19 // unsent bytes that the kernel buffers
)

// sendAhead is the value for tcpNotSentLowat. It is small because pings wait behind those bytes.
const sendAhead = 256 << 10

// setUserTimeout makes the kernel close a connection after about tcpTimeout if its other end has
// vanished, instead of retransmitting for a quarter of an hour. It also limits the unsent bytes.
func setUserTimeout(tc *net.TCPConn) error {
	raw, err := tc.SyscallConn()
	if err != nil {
		return err
	}
	var setErr error
	err = raw.Control(func(fd uintptr) {
		setErr = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpNotSentLowat, sendAhead)
		if setErr != nil {
			return
		}
		setErr = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(tcpTimeout/time.Millisecond))
	})
	if err != nil {
		return err
	}
	return setErr
}

// segmentSize returns how many bytes fill a packet of a connection.
func segmentSize(nc net.Conn) (int, error) {
	tc, ok := nc.(*net.TCPConn)
	if !ok {
		return maxProbeSize, nil
	}
	raw, err := tc.SyscallConn()
	if err != nil {
		return 0, err
	}
	var size int
	var getErr error
	err = raw.Control(func(fd uintptr) {
		size, getErr = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG)
	})
	return size, errors.Join(err, getErr)
}
