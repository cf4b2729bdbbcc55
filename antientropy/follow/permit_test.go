package follow

import (
	"context"
	"testing"
	"time"
)

// A node that does not reach the source has another one copy, if that does. If that one gets no
// permit, the first one goes on.
func TestHandOver(t *testing.T) {
	following(t, func(f *fake) {
		copies := func(when string, want bool) {
			t.Helper()
			if got := f.job.Load() != nil; got != want {
				t.Errorf("%s: this node copies: %v", when, got)
			}
		}
		f.change("a", false, "1")
		time.Sleep(time.Second)
		f.shows("in the beginning", "a=1")
		f.mu.Lock()
		f.deaf = "n1:7070"
		f.mu.Unlock()
		f.lines <- "no JSON" // ends the stream
		time.Sleep(time.Minute)
		copies("nobody reaches the source", true)
		f.mu.Lock()
		f.reaches = node(3)
		f.mu.Unlock()
		time.Sleep(lostTime + time.Second)
		copies("another node reaches it", false)
		time.Sleep(permitTime) // until the permits of this one are over
		for range 20 {
			time.Sleep(permitAnew)
			holder, err := f.answer("first " + string(node(3)))
			if err != nil || len(holder) > 0 {
				t.Errorf("node 3 gets no permit: %s, %v", holder, err)
			}
		}
		copies("that one copies", false)
		f.mu.Lock()
		f.deaf, f.reaches = "", ""
		f.mu.Unlock()
		f.change("a", false, "2")
		time.Sleep(permitTime + 3*time.Second)
		copies("that one has stopped", true)
		f.shows("that one has stopped", "a=2")
	})
}

// A node takes over only if it reaches the source, and until it has a permit, it waits for that.
func TestTakeOver(t *testing.T) {
	following(t, func(f *fake) {
		f.hear(node(2), permitTime, false)
		time.Sleep(time.Second)
		if f.job.Load() != nil {
			t.Error("two nodes copy")
		}
		f.mu.Lock()
		f.deaf = "n1:7070"
		f.mu.Unlock()
		if _, err := f.Handle(context.Background(), []byte(askTake+"first")); err == nil {
			t.Error("a node that does not reach the source takes over")
		}
		f.mu.Lock()
		f.deaf = ""
		f.mu.Unlock()
		if _, err := f.Handle(context.Background(), []byte(askTake+"first")); err != nil {
			t.Error(err)
		}
		f.hear(node(2), permitTime, false)
		time.Sleep(time.Second)
		if f.job.Load() == nil {
			t.Error("the node does not copy")
		}
	})
}

// A member that copies, and cannot be asked how far it is, gets no permits while the others are a
// majority.
func TestSilentCopier(t *testing.T) {
	following(t, func(f *fake) {
		f.hear(node(2), time.Hour, false)
		f.mu.Lock()
		f.silent = node(2)
		f.mu.Unlock()
		time.Sleep(lostTime + time.Second)
		if _, err := f.answer("first " + string(node(2))); err == nil {
			t.Error("a member that does not answer gets a permit")
		}
		if got := f.who(f.Layout()); got != node(1) {
			t.Errorf("%s copies, want this node", got)
		}
		for range 8 {
			f.copier.answers(node(3), false)
			time.Sleep(time.Second)
		}
		f.hear(node(2), time.Hour, false)
		if got := f.who(f.Layout()); got != node(2) {
			t.Errorf("%s copies, though only this node does not reach it", got)
		}
	})
}
