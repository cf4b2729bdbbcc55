package verify

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// TestOneClock checks that operations and events can be compared by their times, however long it
// takes until the first operation.
func TestOneClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder()
		time.Sleep(13 * time.Millisecond)
		r.recordEvent("a clock was turned")
		r.finishOp(r.Invoke(check.Op{}), new(check.Op))
		event, op := r.allEvents()[0].At, time.Duration(r.History()[0].Invoke)
		assert.Equal(t, 13*time.Millisecond, event)
		assert.Equal(t, 13*time.Millisecond, op)
	})
}
