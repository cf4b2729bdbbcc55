//go:build unix

package store

import (
	"os"
	"syscall"
)

// inheritOwner gives what root has created to the owner of model. Otherwise one command that is run
// with sudo would lock the nodes out of their own location. It is best effort, because some file systems
// and containers do not allow it.
func inheritOwner(path, model string) {
	if os.Geteuid() != 0 {
		return
	}
	info, err := os.Stat(model)
	if err != nil {
		return
	}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && owner.Uid != 0 {
		_ = os.Lchown(path, int(owner.Uid), int(owner.Gid))
	}
}
