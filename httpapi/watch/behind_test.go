package watch

import (
	"testing"
	"testing/synctest"
	"time"
)

// Whoever watches everything is told up to when that is all. While a node is silent, that depends
// on whether any bucket has its keys on that node alone.
func TestBehind(t *testing.T) {
	for _, counts := range [][]int{{3}, {1, 3}} {
		synctest.Test(t, func(t *testing.T) {
			n := newNodes(t)
			h := n.hub()
			defer h.Close()
			h.config.Counts = func() []int { return counts }
			w, err := h.All(t.Context(), "")
			defer mustWatch(t, w, err).Close()
			time.Sleep(time.Second)
			if behind := w.Behind(); behind > askEvery+time.Millisecond {
				t.Errorf("counts %v: %v behind while all answer", counts, behind)
			}
			n.set(true, false, c)
			time.Sleep(10 * time.Second)
			if behind := w.Behind(); (behind > 9*time.Second) != (len(counts) > 1) {
				t.Errorf("counts %v: %v behind while a node is silent", counts, behind)
			}
		})
	}
}
