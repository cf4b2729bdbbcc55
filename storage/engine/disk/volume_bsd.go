//go:build darwin || freebsd || dragonfly

package disk

import "syscall"

// blockSize returns the unit of a volume's block counts, in bytes.
func blockSize(st *syscall.Statfs_t) int64 { return int64(st.Bsize) }
