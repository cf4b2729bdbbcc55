package proc

import "syscall"

// childAttributes ends the child with its parent, and keeps it out of the terminal's process group.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
