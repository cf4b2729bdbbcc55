//go:build !unix

package port

import "syscall"

// isDisconnected is not supported on this platform. net/http detects the disconnect a moment later.
func isDisconnected(syscall.Conn) bool { return false }

// isReadable is not supported on this platform.
func isReadable(syscall.Conn) bool { return false }

// awaitInput is not supported on this platform, and returns at once.
func awaitInput(syscall.RawConn) error { return nil }
