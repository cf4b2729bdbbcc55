package topology

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
)

// Whatever is done and whatever fails, at random: versions form one chain, owners change only when
// all are ready, and in the end a change can be made.
func TestRandomChangesAndFaults(t *testing.T) {
	seeds := effort.PickNightly(effort.Pick[uint64](8, 60), 500)
	for seed := range seeds {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			noFaults(t, inWorld(t, seed, 4, 7, anything))
		})
	}
}

// amnesia rolls back a host's disk: it loses its acceptor state and its newest layouts, and its
// store detects that. It does nothing while another host is recovering: state that no node has
// cannot be preserved.
func (w *world) amnesia(i int) {
	w.host(i).kill()
	w.mu.Lock()
	for _, h := range w.hosts {
		if h != w.host(i) && (!h.up() || h.live.m.votes.mayHaveLostVotes.Load()) {
			w.mu.Unlock()
			return
		}
	}
	h := w.host(i)
	if h.layout != nil && h.layout.Version() > 3 {
		h.layout = w.decided[h.layout.Version()-w.rand.Uint64N(3)]
	}
	clear(h.meta)
	w.mu.Unlock()
	h.start(true)
}

func anything(t *testing.T, w *world) {
	w.settle()
	w.with(func() { w.loss = w.rand.Float64() * 0.2 })
	pick := func(n int) int { w.mu.Lock(); defer w.mu.Unlock(); return w.rand.IntN(n) }
	for range 40 {
		i := pick(7) + 1
		w.mu.Lock()
		running := w.host(i).live != nil
		w.mu.Unlock()
		switch step := pick(13); {
		case step < 2:
			w.host(i).kill()
		case step < 5 && !running:
			w.host(i).start(false)
		case step == 5:
			w.split([]int{1 + pick(7), 1 + pick(7), 1 + pick(7)})
		case step == 6:
			w.split()
		case step == 12:
			w.amnesia(i)
		case !running:
		case step == 7:
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			_, _ = w.manager(i).CancelChange(ctx) // whatever comes of it
			cancel()
		case step < 10:
			a, b := fmt.Sprintf("n%d", 1+pick(7)), fmt.Sprintf("n%d", 1+pick(7))
			c := [...]api.RingChange{
				{Add: []string{a}}, {Remove: []string{a}}, {Replace: []api.Replacement{{Old: a, New: b}}}, {Set: map[string]api.RingSetting{a: {Weight: ptr(1 + pick(3))}}}, {Add: []string{a}, Remove: []string{b}},
			}[pick(5)]
			_ = w.change(i, c) // whatever comes of it
		}
		time.Sleep(time.Duration(pick(10_000)) * time.Millisecond)
	}
	w.split()
	w.mu.Lock()
	w.loss = 0
	w.mu.Unlock()
	for _, h := range w.all() {
		h.start(false)
	}
	w.until(5*time.Minute, "every change comes to its end, and every member votes again",
		func() bool {
			l := w.newest()
			return l.Phase() == ring.Stable &&
				!slices.ContainsFunc(l.Members(), func(m ring.Member) bool {
					return w.hosts[m.ID].live.m.votes.mayHaveLostVotes.Load()
				})
		})
	time.Sleep(10 * time.Second)
	first := w.newest().Members()[0]
	by := 0
	for i := 1; i <= 7; i++ {
		if testID(i) == first.ID {
			by = i
		}
	}
	for tries := 1; ; tries++ {
		err := w.change(by, api.RingChange{Set: map[string]api.RingSetting{first.Name: {Weight: ptr(9)}}})
		if err == nil {
			break
		}
		var e *Error
		require.ErrorAs(t, err, &e, "the last change: %v", err)
		// A version for which a member abstained may come in between.
		require.Equal(t, Conflict, e.Code, "the last change: %v", err)
		require.Less(t, tries, 10, "the last change: %v", err)
		time.Sleep(time.Second)
	}
	w.until(5*time.Minute, "the last change comes to its end", func() bool {
		return w.newest().Phase() == ring.Stable
	})
}
