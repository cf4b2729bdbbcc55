//go:build unix

package secret

import (
	"io/fs"
	"os"
	"syscall"
)

// isReadableAsOwnerOrGroup reports whether this process can read a file without the permissions of
// "others". It disregards supplementary groups.
func isReadableAsOwnerOrGroup(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return false
	}
	groupMayRead := int(stat.Gid) == os.Getgid() && info.Mode()&0o040 != 0
	return int(stat.Uid) == os.Getuid() || groupMayRead
}
