package topology

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/ring"
)

// manager is the Manager of a running host.
func (w *world) manager(i int) *Manager {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p := w.host(i).live; p != nil {
		return p.m
	}
	w.t.Fatalf("n%d does not run", i)
	return nil
}

// newest is the newest layout that any host has.
func (w *world) newest() *ring.Layout {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out *ring.Layout
	for _, h := range w.hosts {
		if h.layout != nil && (out == nil || h.layout.Revision() > out.Revision()) {
			out = h.layout
		}
	}
	return out
}

// until waits for a condition. On a timeout it reports the newest ring and the log.
func (w *world) until(d time.Duration, what string, holds func() bool) {
	w.t.Helper()
	err := poll.Wait(d, 100*time.Millisecond, func() error {
		return poll.Expect(holds(), "want: %s", what)
	})
	if err != nil {
		w.t.Fatalf("%v; ring %d is %v with %s\nlog:\n%s", err, w.newest().Version(), w.newest().Phase(), w.members(), w.log)
	}
}

func (w *world) members() string {
	var out []string
	for _, m := range w.newest().Members() {
		out = append(out, m.Name)
	}
	return strings.Join(out, " ")
}

// ends waits until no change is under way and every running host knows it.
func (w *world) ends(members string) {
	w.t.Helper()
	w.until(5*time.Minute, "the ring is stable with "+members, func() bool {
		return w.newest().Phase() == ring.Stable && w.members() == members
	})
	w.until(time.Minute, "all know it", func() bool {
		newest := w.newest()
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, h := range w.hosts {
			if h.up() && (h.layout == nil || h.layout.Revision() != newest.Revision()) {
				return false
			}
		}
		return true
	})
}

// settle waits until all hosts know each other.
func (w *world) settle() { time.Sleep(3 * time.Second) }

func (w *world) change(i int, c api.RingChange) error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	_, _, err := w.manager(i).StartChange(ctx, c)
	return err
}

func codeOf(err error) Code {
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return ""
}

func noFaults(t *testing.T, faults []string) {
	t.Helper()
	for _, f := range faults {
		t.Error(f)
	}
}

// Every kind of change advances through its steps automatically.
func TestChangesComplete(t *testing.T) {
	for name, test := range map[string]struct {
		members int
		change  api.RingChange
		want    string
	}{
		"add":          {3, api.RingChange{Add: []string{"n4"}}, "n1 n2 n3 n4"},
		"add two":      {3, api.RingChange{Add: []string{"n4", "n5"}}, "n1 n2 n3 n4 n5"},
		"remove":       {5, api.RingChange{Remove: []string{"n1"}}, "n2 n3 n4 n5"},
		"replace":      {3, api.RingChange{Replace: []api.Replacement{{Old: "n1", New: "n4"}}}, "n2 n3 n4"},
		"from one":     {1, api.RingChange{Add: []string{"n2"}}, "n1 n2"},
		"all replaced": {2, api.RingChange{Remove: []string{"n1", "n2"}, Add: []string{"n3", "n4", "n5"}}, "n3 n4 n5"},
		"weight":       {4, api.RingChange{Set: map[string]api.RingSetting{"n1": {Weight: ptr(2)}}}, "n1 n2 n3 n4"},
		"zones":        {4, api.RingChange{Set: map[string]api.RingSetting{"n1": {Zone: ptr("a")}, "n2": {Zone: ptr("b")}}}, "n1 n2 n3 n4"},
	} {
		t.Run(name, func(t *testing.T) {
			noFaults(t, inWorld(t, 1, test.members, 5, func(t *testing.T, w *world) {
				w.settle()
				require.NoError(t, w.change(1, test.change))
				got := w.newest()
				require.Equal(t, uint64(2), got.Version())
				require.Equal(t, ring.Transferring, got.Phase())
				w.ends(test.want)
				got = w.newest()
				assert.Equal(t, uint64(4), got.Version())
				assert.Equal(t, uint64(3), got.MinVersion())
				assert.Error(t, w.change(2, test.change), "repeating the change")
			}))
		})
	}
}

// Whichever node is killed at whichever step, the change waits or continues, and completes when all
// nodes are back.
func TestAnyNodeDiesAtAnyStep(t *testing.T) {
	steps := []string{
		"promise 1", "promise 3", "promise 5", "promise 7", "adopt transferring 2", "sync 2",
		"promise 11",
		"promise 15", "adopt joint 3", "drain 3", "sync 3", "promise 19", "promise 21",
		"adopt stable 4",
	}
	for i := 1; i <= 5; i++ { // n1 drives, n2 leaves, n3 and n4 stay, n5 joins
		for s, step := range steps {
			if (i+s)%7 != 0 && !effort.AtLeast(effort.Full) {
				continue
			}
			t.Run(fmt.Sprintf("n%d at %s", i, step), func(t *testing.T) {
				noFaults(t, inWorld(t, uint64(100*i+s), 4, 5, func(t *testing.T, w *world) {
					w.settle()
					hit := false
					w.with(func() {
						w.hook = func(h *host, at string, version uint64) {
							if !hit && fmt.Sprintf("%s %d", at, version) == step {
								hit = true
								w.host(i).die()
							}
						}
					})
					by := i%4 + 1
					if err := w.change(by, api.RingChange{
						Remove: []string{"n2"}, Add: []string{"n5"},
					}); err != nil && codeOf(err) != Unknown {
						t.Fatalf("got %v, want success or an unknown outcome", err)
					}
					w.until(time.Minute, step, func() bool { w.mu.Lock(); defer w.mu.Unlock(); return hit })
					w.host(i).kill() // joins what is left
					time.Sleep(30 * time.Second)
					w.host(i).start(false)
					w.ends("n1 n3 n4 n5")
				}))
			})
		}
	}
}

// A change can be taken back at every step but the last, and the next one can begin at once.
func TestCancelAtEveryStep(t *testing.T) {
	for s, step := range []string{"adopt transferring 2", "sync 2", "adopt joint 3", "drain 3"} {
		t.Run(step, func(t *testing.T) {
			noFaults(t, inWorld(t, uint64(s), 3, 5, func(t *testing.T, w *world) {
				w.settle()
				hit := false
				w.with(func() {
					w.hook = func(_ *host, at string, version uint64) {
						hit = hit || fmt.Sprintf("%s %d", at, version) == step
					}
				})
				require.NoError(t, w.change(1, api.RingChange{Add: []string{"n4"}}))
				w.until(time.Minute, step, func() bool { w.mu.Lock(); defer w.mu.Unlock(); return hit })
				w.until(10*time.Second, "n3 knows", func() bool { return w.layout(3).Version() >= 2 })
				_, err := w.manager(3).CancelChange(t.Context())
				if err != nil && codeOf(err) != Conflict { // it may have been over
					t.Fatalf("got %v, want success or a conflict", err)
				}
				over := err != nil
				if over {
					require.Equal(t, ring.Stable, w.newest().Phase(), "ring %d, after %v", w.newest().Version(), err)
				}
				w.until(10*time.Second, "n2 knows", func() bool {
					return w.layout(2).Version() == w.newest().Version()
				})
				require.NoError(t, w.change(2, api.RingChange{Add: []string{"n5"}}))
				if over {
					w.ends("n1 n2 n3 n4 n5")
				} else {
					w.ends("n1 n2 n3 n5")
				}
			}))
		})
	}
}

// A second change is refused while one is in progress. The error reports the progress and what to
// do.
func TestOneChangeAtATime(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 5, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() { w.host(4).noFill = true })
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n4"}}))
		w.until(10*time.Second, "n2 knows", func() bool { return w.layout(2).Phase() == ring.Transferring })
		time.Sleep(2 * time.Second)
		err := w.change(2, api.RingChange{Add: []string{"n5"}})
		require.Equal(t, Conflict, codeOf(err), "error: %v", err)
		for _, want := range []string{"phase transferring", "adds n4", "n4: receiving", "rondo ring cancel"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%v: want %q in it", err, want)
			}
		}
		_, err = w.manager(2).CancelChange(t.Context())
		require.NoError(t, err)
		if _, err := w.manager(2).CancelChange(t.Context()); codeOf(err) != Conflict {
			t.Errorf("second cancellation: got %v, want a conflict", err)
		}
	}))
}

// Of two concurrent changes, with or without a network partition between them, one is applied and
// the other gets an error that says so.
func TestTwoChangesAtOnce(t *testing.T) {
	for name, sides := range map[string][][]int{"whole": nil, "split": {{1, 2, 4}, {3, 5}}} {
		for seed := range uint64(10) {
			t.Run(fmt.Sprintf("%s %d", name, seed), func(t *testing.T) {
				noFaults(t, inWorld(t, seed, 3, 5, func(t *testing.T, w *world) {
					w.settle()
					w.split(sides...)
					errs := make(chan error, 2)
					go func() { errs <- w.change(1, api.RingChange{Add: []string{"n4"}}) }()
					two := w.change(3, api.RingChange{Add: []string{"n5"}})
					one := <-errs
					if (one == nil) == (two == nil) {
						t.Fatalf("%v and %v, want one success", one, two)
					}
					for _, err := range []error{one, two} {
						if err != nil {
							assert.Contains(t, []any{Conflict, Unavailable}, codeOf(err), err)
						}
					}
					if sides != nil {
						assert.NoError(t, one, "the majority's change")
					}
					w.split()
					if one == nil {
						w.ends("n1 n2 n3 n4")
					} else {
						w.ends("n1 n2 n3 n5")
					}
				}))
			})
		}
	}
}

// A permanently dead member is removed as lost, and the change does not wait for it.
func TestLostMemberIsNotWaitedFor(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 5, func(t *testing.T, w *world) {
		w.settle()
		w.host(1).kill() // the member of rank 0
		w.settle()
		err := w.change(3, api.RingChange{
			Replace: []api.Replacement{{Old: "n1", New: "n5"}},
		})
		require.NoError(t, err)
		w.ends("n2 n3 n4 n5")
		w.host(1).start(false) // it is not a member, and does no harm
		time.Sleep(10 * time.Second)
		w.ends("n2 n3 n4 n5")
	}))
}

// If a participant dies in phase Joint, nothing depends on the new owners until it is back.
func TestJointRevertsWhileANodeIsDown(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 5, func(t *testing.T, w *world) {
		w.settle()
		hit := false
		w.with(func() {
			w.hook = func(h *host, at string, version uint64) {
				if at == "adopt joint" && !hit {
					hit = true
					w.host(3).die()
				}
			}
		})
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n5"}}))
		w.until(time.Minute, "ring 4 is transferring again", func() bool { return w.newest().Version() == 4 })
		w.host(3).kill()
		got := w.newest()
		require.Equal(t, ring.Transferring, got.Phase())
		require.Zero(t, got.MinVersion())
		time.Sleep(time.Minute)
		if got := w.newest(); got.Version() != 4 {
			t.Errorf("while a member is dead: got ring %d (%v), want ring 4", got.Version(), got.Phase())
		}
		p := w.manager(1).Progress(t.Context())
		require.NotNil(t, p)
		assert.Equal(t, "transferring", p.Phase)
		assert.Contains(t, strings.Join(p.WaitsFor, ";"), "n3: dead")
		w.host(3).start(false)
		w.ends("n1 n2 n3 n4 n5")
	}))
}

// A node whose replica port is closed in phase Joint is as good as dead, though gossip says that it
// is alive.
func TestJointRevertsWhileANodeIsUnresponsive(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 5, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() {
			w.hook = func(_ *host, at string, _ uint64) {
				if at == "adopt joint" && w.host(5).shut == nil {
					w.host(5).shut = map[ring.NodeID]bool{}
					for i := range 4 {
						w.host(5).shut[testID(i+1)] = true
					}
				}
			}
		})
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n5"}}))
		w.until(time.Minute, "ring 4 is transferring again", func() bool { return w.newest().Version() == 4 })
		time.Sleep(time.Minute)
		got := w.newest()
		assert.Equal(t, uint64(4), got.Version(), "while a node is unreachable")
		assert.Equal(t, ring.Transferring, got.Phase(), "while a node is unreachable")
		w.with(func() { w.host(5).shut = map[ring.NodeID]bool{} })
		w.ends("n1 n2 n3 n4 n5")
	}))
}

// A node that dies in phase Joint after doing its own part is still needed by the nodes that sync
// with it.
func TestJointRevertsWhenANodeDiesAfterAcknowledging(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 5, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() {
			w.hook = func(_ *host, at string, _ uint64) {
				w.host(5).noFill = w.host(5).noFill || at == "adopt joint"
			}
		})
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n5"}}))
		w.until(time.Minute, "everyone knows that all have acknowledged ring 3", func() bool {
			for i := 1; i <= 5; i++ {
				if !w.manager(i).AllAckedJointVersion(3) {
					return false
				}
			}
			return true
		})
		w.with(func() { w.hook = nil })
		w.host(3).kill()
		w.with(func() { w.host(5).noFill = false })
		w.until(time.Minute, "ring 4 is transferring again", func() bool { return w.newest().Version() == 4 })
		require.Equal(t, ring.Transferring, w.newest().Phase())
		w.host(3).start(false)
		w.ends("n1 n2 n3 n4 n5")
	}))
}

// The log says how long a change took, from its first version on.
func TestChangeDurationIsLogged(t *testing.T) {
	for seed := range uint64(30) { // it depends on which node sees the last version first
		noFaults(t, inWorld(t, seed, 3, 4, func(t *testing.T, w *world) {
			w.settle()
			began := time.Now()
			require.NoError(t, w.change(1, api.RingChange{Add: []string{"n4"}}))
			w.ends("n1 n2 n3 n4")
			most := time.Since(began)
			w.mu.Lock()
			_, after, _ := strings.Cut(w.log.String(), "ring change complete")
			w.mu.Unlock()
			_, after, _ = strings.Cut(after, "took=")
			said, _, _ := strings.Cut(after, " ")
			took, err := time.ParseDuration(said)
			assert.NoError(t, err)
			assert.GreaterOrEqual(t, took, 100*time.Millisecond)
			assert.LessOrEqual(t, took, most)
		}))
	}
}
