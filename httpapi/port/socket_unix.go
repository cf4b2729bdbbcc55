//go:build unix

package port

import "syscall"

// isDisconnected reports whether the client has closed or half-closed the connection, or has sent a TLS
// alert. It consumes no input.
func isDisconnected(conn syscall.Conn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}

	isClosed := true // Control fails, without calling the function, only if the socket is closed
	raw.Control(func(fd uintptr) {
		var header [5]byte
		n, _, err := syscall.Recvfrom(int(fd), header[:], syscall.MSG_PEEK)
		if n <= 0 {
			isClosed = err != syscall.EAGAIN
			return
		}
		isClosed = n == len(header) && isAlertRecord(header)
	})
	return isClosed
}

// isReadable reports whether a read would return at once. It consumes no input.
func isReadable(conn syscall.Conn) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}
	readable := true // Control fails, without calling the function, only if the socket is closed
	raw.Control(func(fd uintptr) { readable = hasInput(fd) })
	return readable
}

// awaitInput blocks until a connection is readable or has ended. It consumes no input.
func awaitInput(conn syscall.RawConn) error {
	return conn.Read(hasInput)
}

func hasInput(fd uintptr) bool {
	var buf [1]byte
	_, _, err := syscall.Recvfrom(int(fd), buf[:], syscall.MSG_PEEK)
	return err != syscall.EAGAIN
}
