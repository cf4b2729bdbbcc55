package document

import (
	"bytes"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// awaitReservers waits until count goroutines are blocked in Reserve. synctest.Wait cannot do that for
// global channels and mutexes.
func awaitReservers(t *testing.T, count int) {
	buffer := make([]byte, 1<<20)
	require.Eventually(t, func() bool {
		blocked := 0
		for stack := range bytes.SplitSeq(buffer[:runtime.Stack(buffer, true)], []byte("\n\n")) {
			waits := bytes.Contains(stack, []byte("[chan send")) || bytes.Contains(stack, []byte("[sync.Mutex.Lock"))
			if waits && bytes.Contains(stack, []byte("document.Reserve(")) {
				blocked++
			}
		}
		return blocked == count
	}, time.Minute, time.Millisecond)
}

func TestSmallerDocumentOvertakesABacklog(t *testing.T) {
	large := bytes.Repeat([]byte("{"), 1<<20)
	release := Reserve(nil, large, large)
	var served atomic.Int32
	var callers sync.WaitGroup
	for range 10 {
		callers.Go(func() {
			defer Reserve(nil, large, large)()
			served.Add(1)
		})
	}
	awaitReservers(t, 10)
	callers.Go(func() {
		defer Reserve(nil, make([]byte, 300_000))()
		assert.EqualValues(t, 1, served.Load())
	})
	awaitReservers(t, 11)
	release()
	callers.Wait()
}
