package topology

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// late has a host do something that it has begun under the present ring only after others have
// changed it.
func (w *world) late(i int, do func() error, meanwhile func()) error {
	m := w.manager(i)
	m.proposing <- struct{}{}
	done := make(chan error, 1)
	go func() { done <- do() }()
	time.Sleep(time.Second) // virtual: it waits for its turn by now
	meanwhile()
	w.settle()
	<-m.proposing
	return <-done
}

func (w *world) renewed(i int) {
	l := w.layout(i)
	next, err := l.BumpVersion()
	if err == nil {
		err = w.manager(i).commitNextVersion(context.Background(), l, next, "test")
	}
	require.NoError(w.t, err)
}

// A node that does not know the newest ring has certainly changed nothing, and says so.
func TestChangeOfAnOldRingIsNoUnknownOutcome(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		err := w.late(1, func() error { return w.change(1, api.RingChange{Add: []string{"n4"}}) },
			func() {
				w.renewed(2)
				w.renewed(2)
			})
		assert.Equal(t, Conflict, codeOf(err), "%v (%s)", err, codeOf(err))
	}))
}

// Cancel succeeds if another node has cancelled the change.
func TestCancelAlreadyDoneByAnotherNode(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() { w.host(4).noFill = true })
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n4"}}))
		w.settle()
		err := w.late(1,
			func() error { _, err := w.manager(1).CancelChange(context.Background()); return err },
			func() {
				_, err := w.manager(2).CancelChange(t.Context())
				assert.NoError(t, err)
				w.renewed(2)
			})
		assert.NoError(t, err)
		assert.Equal(t, ring.Stable, w.newest().Phase())
	}))
}
