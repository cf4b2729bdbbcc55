//go:build !unix

package proc

import "syscall"

// Placeholders for signals that this system does not have: sending them fails. A process can only
// be killed.
const (
	sigTerm = syscall.SIGKILL
	sigStop = syscall.Signal(0x13)
	sigCont = syscall.Signal(0x12)
)

// CanSignal reports whether this system can pause processes and ask them to stop.
const CanSignal = false

// childAttributes asks for nothing special.
func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }
