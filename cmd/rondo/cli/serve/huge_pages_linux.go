package serve

import (
	"runtime/debug"
	"syscall"
)

// preferHugePages asks the kernel to back about the first bytes of the Go heap with transparent huge pages. Go has
// no setting for that. But its allocator prefers the lowest free address, and the advice outlasts the buffer.
func preferHugePages(bytes int) {
	// The runtime clears, and so touches, only memory that it has not returned to the kernel.
	debug.FreeOSMemory()
	_ = syscall.Madvise(make([]byte, bytes), syscall.MADV_HUGEPAGE) // fails on kernels that have none
	debug.FreeOSMemory()
}
