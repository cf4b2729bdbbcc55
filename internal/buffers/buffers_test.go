package buffers

import (
	"bytes"
	"runtime"
	"runtime/debug"
	"testing"
	"weak"

	"github.com/stretchr/testify/assert"
)

// startEmpty empties the free list, and keeps the garbage collector from doing so during the test.
func startEmpty(t *testing.T) {
	percent := debug.SetGCPercent(-1)
	t.Cleanup(func() { debug.SetGCPercent(percent) })
	free = nil
}

func sameMemory(a, b []byte) bool { return &a[:1][0] == &b[:1][0] }

func TestBufferIsReusedOnceAndForSimilarSizes(t *testing.T) {
	startEmpty(t)
	const size = 4 * Large
	buffer := append(make([]byte, 0, size), "old"...)
	Put(buffer)

	for _, other := range []int{size + 1, size * 3 / 4, Large} {
		got := Get(other)
		assert.False(t, sameMemory(got, buffer), "Get(%d) reuses the free buffer", other)
		assert.GreaterOrEqual(t, cap(got), other)
	}
	got := Get(size - 100)
	assert.True(t, sameMemory(got, buffer), "Get reuses the free buffer")
	assert.Zero(t, len(got))
	if sameMemory(Get(size), buffer) {
		t.Error("Get returned one buffer twice")
	}
}

func TestFreeBuffersAreGarbage(t *testing.T) {
	startEmpty(t)
	buffer := Get(2 * Large)
	memory := weak.Make(&buffer[:1][0])
	Put(buffer)
	runtime.GC()

	if memory.Value() != nil {
		t.Error("a free buffer survived a garbage collection")
	}
	assert.GreaterOrEqual(t, cap(Get(2*Large)), 2*Large)
}

func TestFreeListIsBounded(t *testing.T) {
	startEmpty(t)
	for range maxFree + 1 {
		Put(make([]byte, Large+1))
	}
	if len(free) != maxFree {
		t.Errorf("the free list has %d entries, want %d", len(free), maxFree)
	}
}

func TestGrowKeepsContents(t *testing.T) {
	startEmpty(t)
	var buffer, want []byte
	for i := range 10 {
		piece := bytes.Repeat([]byte{byte(i)}, Large/2)
		buffer = Grow(buffer, len(piece))
		if room := cap(buffer) - len(buffer); room < len(piece) {
			t.Fatalf("Grow made room for %d bytes, want %d", room, len(piece))
		}
		buffer = append(buffer, piece...)
		want = append(want, piece...)

		other := Get(len(buffer))
		clear(other[:cap(other)])
	}
	if !bytes.Equal(buffer, want) {
		t.Errorf("contents differ: got %d bytes starting with %.16x, want %d starting with %.16x",
			len(buffer), buffer, len(want), want)
	}
}

func TestRecycleKeepsOnlySmallBuffers(t *testing.T) {
	startEmpty(t)
	small := make([]byte, Large)
	got := Recycle(small)
	assert.True(t, sameMemory(got, small), "Recycle keeps a small buffer")
	assert.Zero(t, len(got))
	large := make([]byte, Large+1)
	assert.Nil(t, Recycle(large))
	assert.True(t, sameMemory(Get(Large+1), large), "Get reuses the large buffer")
}
