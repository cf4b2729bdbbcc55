//go:build linux || darwin || freebsd || netbsd || openbsd || dragonfly

package cache

import (
	"fmt"
	"syscall"
)

// mapMemory maps zeroed memory outside the Go heap. Pages use physical memory only once they are
// touched.
func mapMemory(bytes int) ([]byte, error) {
	memory, err := syscall.Mmap(-1, 0, bytes, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return nil, fmt.Errorf("map %d bytes of memory: %w", bytes, err)
	}
	avoidHugePages(memory)
	return memory, nil
}

// unmapMemory releases the memory. Accessing it afterwards crashes the process.
func unmapMemory(memory []byte) error {
	if err := syscall.Munmap(memory); err != nil {
		return fmt.Errorf("unmap memory: %w", err)
	}
	return nil
}
