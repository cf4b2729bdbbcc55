package disk

import (
	"cmp"
	"syscall"
)

// blockSize returns the unit of a volume's block counts, in bytes. On Linux, Bsize is only the preferred
// size of a transfer, which virtiofs reports as 256 times that unit.
func blockSize(st *syscall.Statfs_t) int64 { return int64(cmp.Or(st.Frsize, st.Bsize)) }
