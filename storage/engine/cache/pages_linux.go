package cache

import "syscall"

// avoidHugePages opts out of transparent huge pages. Where they are always on, the first entry of
// each shard would take up to 4 MiB, and so a few hundred keys a gigabyte.
func avoidHugePages(memory []byte) {
	_ = syscall.Madvise(memory, syscall.MADV_NOHUGEPAGE) // fails on kernels that have none
}
