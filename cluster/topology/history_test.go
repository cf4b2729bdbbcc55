package topology

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// Proposers preempt each other on a lossy network, so they sometimes miss their results.
func TestSettingsChangeIsAppliedAtMostOnce(t *testing.T) {
	const proposers, changesEach = 4, 40
	noFaults(t, inWorld(t, 1, 5, 5, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() { w.loss = 0.05 })
		var results sync.Map // the error of each change, by the token that it appends
		var proposing sync.WaitGroup
		for i := 1; i <= proposers; i++ {
			proposing.Go(func() {
				for change := range changesEach {
					token := fmt.Sprintf("<%d.%d>", i, change)
					results.Store(token, w.add(i, []byte(token)...))
				}
			})
		}
		proposing.Wait()
		w.with(func() { w.loss = 0 })
		w.settle()

		_, settings := w.newest().Settings()
		succeeded := 0
		for token, result := range results.Range {
			err, _ := result.(error)
			allowed := []int{0}
			switch {
			case err == nil:
				allowed = []int{1}
				succeeded++
			case codeOf(err) == Unknown:
				allowed = []int{0, 1}
			}
			if times := bytes.Count(settings, []byte(token.(string))); !slices.Contains(allowed, times) {
				t.Errorf("change %s returned %v: applied %d times, want one of %v", token, err, times, allowed)
			}
		}
		assert.GreaterOrEqual(t, succeeded, proposers*changesEach/2)
	}))
}

// Proposals that make the same change to the same revision are still different changes.
func TestIdenticalChangesAreAllApplied(t *testing.T) {
	const rounds = 10
	noFaults(t, inWorld(t, 1, 3, 3, func(t *testing.T, w *world) {
		for range rounds {
			w.settle()
			var proposing sync.WaitGroup
			for i := 1; i <= 3; i++ {
				proposing.Go(func() {
					assert.NoError(t, w.add(i, 'x'), "n%d", i)
				})
			}
			proposing.Wait()
		}
		_, settings := w.newest().Settings()
		assert.Len(t, settings, 3*rounds, "%d changes have succeeded, and %d were applied", 3*rounds, len(settings))
	}))
}

// n1 is cut off just after n2 has accepted its proposal. n2 completes that proposal and then
// reverts it, so that the settings look as if it had lost.
func TestRevertedChangeIsNotRepeated(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 3, func(t *testing.T, w *world) {
		w.settle()
		w.split([]int{1, 2}, []int{3})
		isCutOff := make(chan struct{})
		records := 0 // n2 first stores its promise, and then the accepted value
		w.with(func() {
			w.hook = func(h *host, at string, _ uint64) {
				if at != "promise" || h != w.host(2) {
					return
				}
				records++
				if records == 2 {
					w.side[testID(2)] = w.side[testID(3)]
					close(isCutOff)
				}
			}
		})
		result := make(chan error)
		go func() { result <- w.add(1, 'a') }()

		<-isCutOff
		var reverted []byte
		err := w.manager(2).ChangeSettings(t.Context(), func(current *ring.Layout) ([]byte, error) {
			_, reverted = current.Settings()
			return nil, nil
		})
		assert.NoError(t, err)
		assert.Equal(t, "a", string(reverted))
		w.until(time.Second, "n3 has the reverted settings", func() bool { return w.layout(3).Equal(w.newest()) })
		w.split()

		assert.NoError(t, <-result, "n1 has not learned of its success")
		if _, settings := w.newest().Settings(); len(settings) > 0 {
			t.Errorf("got settings %q, want none", settings)
		}
	}))
}

// n1 asks about a revision that the other nodes have chosen and left behind without it.
func TestMissedResult(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 3, func(t *testing.T, w *world) {
		w.settle()
		loser, err := w.layout(1).WithBucketSettings([]byte("x"))
		require.NoError(t, err)
		w.split([]int{1}, []int{2, 3})
		var chosen []*ring.Layout
		for _, appended := range []byte("abc") {
			w.settle()
			require.NoError(t, w.add(2, appended))
			chosen = append(chosen, w.layout(2))
		}
		winner := chosen[0]
		wasChosen := func(proposed *ring.Layout) (bool, error) {
			return w.manager(1).wasChosen(context.Background(), proposed, w.newest())
		}

		if _, err := wasChosen(winner); codeOf(err) != Unknown {
			t.Errorf("while the voters are unreachable: got %v, want an unknown outcome", err)
		}
		w.split()
		w.until(10*time.Second, "n1 has caught up", func() bool { return w.layout(1).Equal(w.newest()) })
		w.settle()
		won, err := wasChosen(winner)
		require.NoError(t, err, "the winner")
		assert.True(t, won, "the winner")
		won, err = wasChosen(loser)
		require.NoError(t, err, "the loser")
		assert.False(t, won, "the loser")
	}))
}

func TestHistoryDoesNotConfuseRevisions(t *testing.T) {
	var history layoutHistory
	l := threeMembers(t, 16)
	history.record(l)
	id := revisionOf(l)
	got := history.lookUp(id)
	assert.True(t, got.Known, "got.Known")
	assert.Equal(t, l.Hash(), got.Hash)
	for _, other := range []revisionID{{id.Epoch + 1, id.Revision}, {id.Epoch, id.Revision + rememberedRevisions}, {}} {
		if got := history.lookUp(other); got.Known {
			t.Errorf("%+v: got %+v, want nothing", other, got)
		}
	}
}
