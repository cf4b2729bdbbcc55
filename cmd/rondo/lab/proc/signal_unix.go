//go:build unix

package proc

import "syscall"

const (
	sigStop = syscall.SIGSTOP
	sigCont = syscall.SIGCONT
	sigTerm = syscall.SIGTERM
)

// CanSignal reports whether this system can pause processes and ask them to stop.
const CanSignal = true
