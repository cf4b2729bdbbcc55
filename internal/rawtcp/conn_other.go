//go:build !linux || race || msan || asan

package rawtcp

import "net"

// Wrap returns c unchanged. Only Linux has stable system call numbers, and the sanitizers must see all
// reads and writes.
func Wrap(c net.Conn) net.Conn { return c }
