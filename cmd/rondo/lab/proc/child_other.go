//go:build unix && !linux

package proc

import "syscall"

// childAttributes keeps the child out of the terminal's process group.
func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
