//go:build linux || darwin || freebsd || dragonfly

package disk

import "syscall"

// statVolume returns the size of the file system that contains path, and the free space available
// to this process rather than to root.
func statVolume(path string) (free, total int64, err error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(path, &st); err != nil {
		return 0, 0, err
	}
	block := blockSize(&st)
	return max(0, int64(st.Bavail)) * block, int64(st.Blocks) * block, nil
}
