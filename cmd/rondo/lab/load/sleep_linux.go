package load

import (
	"syscall"
	"time"
)

// sleep blocks the calling thread. It is late by some 50 µs, while the runtime's timers round up to
// a millisecond.
func sleep(d time.Duration) {
	t := syscall.NsecToTimespec(int64(d))
	if err := syscall.Nanosleep(&t, nil); err != nil {
		return // a signal woke it, and the caller checks the clock
	}
}
