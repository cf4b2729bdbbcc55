//go:build !race && !msan && !asan

package rawtcp

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// maxRawBytes is the size of the largest buffer for a raw system call. The runtime cannot interrupt
// one, so a long copy would delay a garbage collection, and with it all goroutines.
const maxRawBytes = 256 << 10

// Wrap returns a connection that behaves like c, including its errors, and has the methods of a
// *net.TCPConn. If c is anything else, Wrap returns it unchanged. Closing either one closes both.
func Wrap(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	socket, err := tcp.SyscallConn()
	if err != nil {
		return c // every use of c reports the same error
	}
	wrapped := &conn{TCPConn: tcp, socket: socket}
	wrapped.read.try = wrapped.read.tryRead
	wrapped.write.try = wrapped.write.tryWrite
	return wrapped
}

type conn struct {
	*net.TCPConn
	socket syscall.RawConn
	read   transfer
	write  transfer
}

// Read implements net.Conn.
func (c *conn) Read(buf []byte) (int, error) {
	if len(buf) == 0 || len(buf) > maxRawBytes {
		return c.TCPConn.Read(buf)
	}
	n, err := c.read.run(c.socket.Read, buf)
	if err != nil {
		return 0, c.opError("read", err)
	}
	if n == 0 {
		return 0, io.EOF
	}
	return n, nil
}

// Write implements net.Conn.
func (c *conn) Write(buf []byte) (int, error) {
	if len(buf) == 0 || len(buf) > maxRawBytes {
		return c.TCPConn.Write(buf)
	}
	n, err := c.write.run(c.socket.Write, buf)
	if err != nil {
		return n, c.opError("write", err)
	}
	return n, nil
}

// opError returns the error that package net would have returned. net/http inspects its Op.
func (c *conn) opError(op string, err error) error {
	if waitErr, ok := errors.AsType[*net.OpError](err); ok {
		waitErr.Op = op
		return waitErr
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, err)}
}

// transfer is the state of one Read or Write. It is reused, because a closure would cost allocations
// for each call.
type transfer struct {
	// try is tryRead or tryWrite. It returns false to be called again when the socket is ready.
	try func(fd uintptr) (finished bool)

	mu    sync.Mutex // held for a whole Read or Write; guards the fields below
	buf   []byte
	done  int // bytes of buf that have been transferred
	errno syscall.Errno
}

// run transfers buf. whenReady is the Read or Write method of a syscall.RawConn.
func (t *transfer) run(whenReady func(try func(fd uintptr) bool) error, buf []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = buf
	t.done = 0
	err := whenReady(t.try)
	t.buf = nil
	if err == nil && t.errno != 0 {
		err = t.errno
	}
	return t.done, err
}

func (t *transfer) tryRead(fd uintptr) (finished bool) {
	t.done, t.errno = readOrWrite(syscall.SYS_READ, fd, t.buf)
	return t.errno != syscall.EAGAIN
}

func (t *transfer) tryWrite(fd uintptr) (finished bool) {
	for t.done < len(t.buf) {
		var n int
		n, t.errno = readOrWrite(syscall.SYS_WRITE, fd, t.buf[t.done:])
		if t.errno != 0 {
			return t.errno != syscall.EAGAIN
		}
		t.done += n
	}
	return true
}

// readOrWrite calls read(2) or write(2) with a buffer that is not empty.
func readOrWrite(number, fd uintptr, buf []byte) (int, syscall.Errno) {
	for {
		var n uintptr
		var errno syscall.Errno
		if armMonitorTimer() {
			n, _, errno = syscall.Syscall(number, fd, uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)))
		} else {
			n, _, errno = syscall.RawSyscall(number, fd, uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)))
		}
		if errno == 0 {
			return int(n), 0
		}
		if errno != syscall.EINTR {
			return 0, errno
		}
	}
}

// maxMonitorSleep is how long the runtime's monitor thread may sleep on after a raw system call.
const maxMonitorSleep = 50 * time.Millisecond

// monitorTimerArmed is set while the timer of armMonitorTimer is pending.
var monitorTimerArmed atomic.Bool

// armMonitorTimer makes sure that a timer fires within maxMonitorSleep, because the monitor thread
// sleeps until the earliest timer that it knows of. If the timer is new, the caller must make an ordinary
// system call, which wakes the thread so that it learns of it.
func armMonitorTimer() (isNew bool) {
	if monitorTimerArmed.Load() || monitorTimerArmed.Swap(true) {
		return false
	}
	time.AfterFunc(maxMonitorSleep, func() { monitorTimerArmed.Store(false) })
	return true
}
