package version

import (
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// overlapDetector is a clock that notices concurrent callers.
type overlapDetector struct {
	callers    atomic.Int32
	overlapped atomic.Bool
}

func (d *overlapDetector) now() time.Time {
	defer d.callers.Add(-1)
	d.callers.Add(1)
	for range 10_000 {
		runtime.Gosched()
		if d.callers.Load() > 1 {
			d.overlapped.Store(true)
		}
	}
	return restoreTime
}

// Half a megabyte of nested objects takes more than 100 MB when it is decoded. An import, an export and a
// backup each handle dozens of keys at a time.
func TestLargestDocumentsAreDecodedOneAtATime(t *testing.T) {
	// This is estimated like the largest document, but is quick to decode.
	largest := `{"a":"` + strings.Repeat("{    ", document.MaxFields) + `"}`
	r := &restoreTest{T: t, kind: request.Merging}
	stored := r.write(vclock.Object{}, 0, putOf(largest))

	apply := func(w Write, stored vclock.Object, now func() time.Time) error {
		w.Type = request.Merging
		w.Actor = 1
		w.MaxValue = 1 << 20
		w.Now = now
		_, err := w.Apply(stored, 0)
		return err
	}
	operations := map[string]func(now func() time.Time) error{
		"put":   func(now func() time.Time) error { return apply(putOf(largest), vclock.Object{}, now) },
		"patch": func(now func() time.Time) error { return apply(patchOf(`{"b":1}`), stored, now) },
		"read": func(now func() time.Time) error {
			_, err := Visible(stored, now)
			return err
		},
		"linearizable patch": func(now func() time.Time) error {
			w := patchOf(`{"b":1}`)
			w.MaxValue = 1 << 20
			w.TTL = time.Hour
			w.Value.TTL = time.Hour
			w.Now = now
			_, err := w.RegisterValue(&vclock.Sibling{Value: []byte(largest)})
			return err
		},
	}
	for name, operation := range operations {
		var clock overlapDetector
		var running sync.WaitGroup
		for range 4 {
			running.Go(func() { assert.NoError(t, operation(clock.now), name) })
		}
		running.Wait()
		assert.False(t, clock.overlapped.Load(), name)
	}
}
