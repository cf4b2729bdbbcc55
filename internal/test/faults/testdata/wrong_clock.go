package node

import (
	"os"
	"time"
	"unsafe"
)

// wrongNow is two hours ahead while the file $WRONG_CLOCK exists. See withWrongClock.
func wrongNow() time.Time {
	now := time.Now()
	if _, err := os.Stat(os.Getenv("WRONG_CLOCK")); err != nil {
		return now
	}
	// Add would also move the monotonic reading, which setting a real clock does not. The first word
	// of a Time has the seconds of the wall clock above 30 bits of nanoseconds.
	*(*uint64)(unsafe.Pointer(&now)) += 7200 << 30
	return now
}
