// Package buffers reuses large byte buffers. A new one costs more than the bytes that are copied into
// it: the runtime clears it, and the kernel often has to map its pages again.
//
// The package refers to free buffers only weakly. The garbage collector reclaims them as if they had
// been dropped, so they never add to the live heap and need no reservation. In a sync.Pool, they
// would survive a collection and raise the heap size that triggers the next one.
//
// All functions are safe for concurrent use.
package buffers

import (
	"slices"
	"sync"
	"weak"
)

// Large is the capacity in bytes above which a buffer is reused. Smaller ones are cheap to allocate,
// or to keep.
const Large = 64 << 10

// maxFree limits the free list, which Get searches.
const maxFree = 128

// freeBuffer is an entry of the free list.
type freeBuffer struct {
	capacity int
	buffer   weak.Pointer[[]byte]
}

var (
	mu   sync.Mutex   // guards free
	free []freeBuffer // oldest first
)

// Get returns an empty buffer for size bytes. Its capacity is at most a quarter larger, and holds
// arbitrary bytes. The caller owns the buffer, and need not return it.
func Get(size int) []byte {
	if size <= Large {
		return make([]byte, 0, size)
	}
	if buffer := takeFree(size); buffer != nil {
		return buffer
	}
	// The spare capacity lets the buffer hold the same value later, with other headers.
	return make([]byte, 0, size+size/64)
}

// takeFree removes a buffer for size bytes from the free list, or returns nil. It prefers the newest
// one, which is the most likely to be in the processor's cache.
func takeFree(size int) []byte {
	mu.Lock()
	defer mu.Unlock()
	for i := len(free) - 1; i >= 0; i-- {
		entry := free[i]
		if entry.capacity < size || entry.capacity > size+size/4 {
			continue
		}
		free = slices.Delete(free, i, i+1)
		if buffer := entry.buffer.Value(); buffer != nil {
			return *buffer
		}
	}
	return nil
}

// Put gives up a buffer, which need not come from Get. Nothing may use any part of its capacity
// afterwards.
func Put(buffer []byte) {
	if cap(buffer) <= Large {
		return
	}
	entry := freeBuffer{capacity: cap(buffer), buffer: weak.Make(new(buffer[:0]))}

	mu.Lock()
	defer mu.Unlock()
	if len(free) == maxFree {
		free = slices.Delete(free, 0, 1)
	}
	free = append(free, entry)
}

// Grow returns a buffer with the contents of buffer and room for n more bytes. If that is another
// one, it gives up buffer like Put. Unlike append, it does not leave room for later calls.
func Grow(buffer []byte, n int) []byte {
	if cap(buffer)-len(buffer) >= n {
		return buffer
	}
	grown := append(Get(len(buffer)+n), buffer...)
	Put(buffer)
	return grown
}

// Recycle returns a small buffer emptied, for the caller to keep. It gives up a large one like Put,
// and returns nil.
func Recycle(buffer []byte) []byte {
	if cap(buffer) <= Large {
		return buffer[:0]
	}
	Put(buffer)
	return nil
}
