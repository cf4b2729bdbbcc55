package cache

import (
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// avoidHugePages opts out of transparent huge pages. Where they are always on, the first entry of
// each shard would take up to 4 MiB, and so a few hundred keys a gigabyte.
func avoidHugePages(memory []byte) {
	_ = syscall.Madvise(memory, syscall.MADV_NOHUGEPAGE) // fails on kernels that have none
}

// mapPages gives physical memory to the pages that begin in memory. It does not change their contents.
func mapPages(memory []byte) {
	firstPage := int(-uintptr(unsafe.Pointer(unsafe.SliceData(memory))) % uintptr(os.Getpagesize()))
	if firstPage < len(memory) {
		_ = syscall.Madvise(memory[firstPage:], unix.MADV_POPULATE_WRITE) // before Linux 5.14, each page faults instead
	}
}
