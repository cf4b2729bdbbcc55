package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
)

// register is a fake node with a single linearizable key.
type register struct {
	mu       sync.Mutex
	revision int // 0 = the key does not exist
	last     int
	expires  time.Time
	silent   bool // never responds
	polls    int

	applied map[string]int // revisions by idempotency key
	changed chan struct{}  // closed by the next write
}

func newRegister() *register {
	return &register{applied: map[string]int{}, changed: make(chan struct{})}
}

// get serves a read, which may be a long poll. The caller holds mu.
func (s *register) get(w http.ResponseWriter, r *http.Request) {
	s.polls++
	if r.Header.Get("If-None-Match") == fmt.Sprintf(`"%d"`, s.revision) {
		wait, _ := time.ParseDuration(r.URL.Query().Get("wait"))
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-r.Context().Done():
		case <-time.After(wait):
		}
		time.Sleep(time.Millisecond) // let the lock holder receive the response to its release first
		s.mu.Lock()
	}
	switch {
	case s.revision == 0:
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprint(w, `{"code":"key_not_found"}`)
	case r.Header.Get("If-None-Match") == fmt.Sprintf(`"%d"`, s.revision):
		w.WriteHeader(http.StatusNotModified)
	default:
		fmt.Fprintf(w, `{"context":"%d"}`, s.revision)
	}
}

func (s *register) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.silent {
		s.mu.Unlock()
		<-r.Context().Done()
		s.mu.Lock()
		return
	}
	if time.Now().After(s.expires) {
		s.revision = 0
	}
	if r.Method == http.MethodGet {
		s.get(w, r)
		return
	}
	key := r.Header.Get("Idempotency-Key")
	if revision, ok := s.applied[key]; ok {
		fmt.Fprintf(w, `{"context":"%d","replayed":true}`, revision)
		return
	}
	if match := r.Header.Get("If-Match"); match != "" && match != fmt.Sprintf(`"%d"`, s.revision) ||
		r.Header.Get("If-None-Match") == "*" && s.revision != 0 {
		w.WriteHeader(http.StatusPreconditionFailed)
		fmt.Fprint(w, `{"code":"precondition_failed","outcome":"not_applied"}`)
		return
	}
	s.last++
	s.applied[key] = s.last
	close(s.changed)
	s.changed = make(chan struct{})
	s.revision = s.last
	if r.Method == http.MethodDelete {
		s.revision = 0
	}
	ttl, _ := time.ParseDuration(r.URL.Query().Get("ttl"))
	s.expires = time.Now().Add(ttl)
	fmt.Fprintf(w, `{"context":"%d"}`, s.last)
}

func (s *register) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// inMemory runs a test in virtual time, with clients of a register.
func inMemory(t *testing.T, run func(t *testing.T, s *register, c *Client)) {
	synctest.Test(t, func(t *testing.T) {
		s := newRegister()
		run(t, s, cluster(t, s.ServeHTTP).With(Options{TTL: 12 * time.Second}))
	})
}

// A lock has one holder at a time, for as long as that holder wants, and each holder gets a higher
// fencing token.
func TestLock(t *testing.T) {
	inMemory(t, func(t *testing.T, _ *register, c *Client) {
		holders, last := 0, uint64(0)
		var group sync.WaitGroup
		for range 5 {
			group.Go(func() {
				lock, err := c.Lock(t.Context(), "locks", "report", []byte("w7"))
				if err != nil {
					t.Error(err)
					return
				}
				holders++
				assert.Equal(t, 1, holders, "holders of the lock")
				assert.Greater(t, lock.Token, last)
				last = lock.Token
				time.Sleep(5 * time.Minute)
				assert.NoError(t, lock.Context().Err(), "after five minutes")
				holders--
				assert.NoError(t, errors.Join(lock.Unlock(), lock.Unlock()))
				assert.ErrorIs(t, context.Cause(lock.Context()), context.Canceled, "after Unlock")
			})
		}
		began := time.Now()
		group.Wait()
		assert.LessOrEqual(t, time.Since(began)-25*time.Minute, 5*time.Second, "time to hand the lock on")
	})
}

// The context of a lost lock is cancelled before another client can acquire it.
func TestLostLock(t *testing.T) {
	for name, test := range map[string]struct {
		lose   func(s *register)
		within time.Duration // deadline for the context's cancellation
	}{
		"nobody answers":   {func(s *register) { s.silent = true }, 9 * time.Second},
		"another holder":   {func(s *register) { s.last++; s.revision = s.last }, 5 * time.Second},
		"somebody deletes": {func(s *register) { s.revision = 0 }, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, func(t *testing.T, s *register, c *Client) {
				lock, err := c.Lock(t.Context(), "locks", "report", nil)
				require.NoError(t, err)
				time.Sleep(time.Minute)
				s.set(func() { test.lose(s) })
				began := time.Now()
				<-lock.Context().Done()
				if took := time.Since(began); took > test.within {
					t.Errorf("the context ended after %v, want %v", took, test.within)
				}
				assert.LessOrEqual(t, time.Now(), s.expires, "the key must not have expired yet")
				assert.ErrorIs(t, context.Cause(lock.Context()), ErrLockLost)
				assert.ErrorIs(t, lock.Unlock(), ErrLockLost, "Unlock")
			})
		})
	}
}

// The context cancels the wait for a lock, but does not limit how long the lock is held.
func TestLockWithinContext(t *testing.T) {
	inMemory(t, func(t *testing.T, s *register, c *Client) {
		ctx, cancel := context.WithCancel(t.Context())
		lock, err := c.Lock(ctx, "locks", "report", nil)
		require.NoError(t, err)
		cancel()
		short, end := context.WithTimeout(t.Context(), time.Minute)
		defer end()
		_, err = c.Lock(short, "locks", "report", nil)
		assert.ErrorIs(t, err, context.DeadlineExceeded, "a lock that is taken")
		assert.NoError(t, lock.Context().Err(), "the lock ended with the context of the wait")
		err = lock.Unlock()
		require.NoError(t, err)
		assert.Zero(t, s.revision)
		s.set(func() { s.silent = true })
		var e *Error
		short, end = context.WithTimeout(t.Context(), time.Minute)
		defer end()
		_, err = c.Lock(short, "locks", "report", nil)
		require.ErrorAs(t, err, &e, "a node that says nothing")
		assert.Equal(t, api.Unknown, e.Outcome, "a node that says nothing")
	})
}

// A caller that gives up while the key is being created must not leave a lock that nobody releases.
func TestAbandonedLockIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRegister()
		c := cluster(t, after(2*time.Second, s.ServeHTTP))
		const patience = 100 * time.Millisecond
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(patience, cancel)
		began := time.Now()
		_, err := c.Lock(ctx, "locks", "report", nil)
		assert.ErrorIs(t, err, context.Canceled)
		assert.Equal(t, patience, time.Since(began))

		c.Close()
		assert.Equal(t, 2, s.last, "one write must create the key, and one delete it")
		assert.Zero(t, s.revision)
	})
}

// The attempt of a caller that gives up is delayed, and the holder releases the lock meanwhile. A replay
// that overtook the attempt would be refused, and nobody would delete the key that the attempt creates.
func TestDelayedAttemptLeavesNoLock(t *testing.T) {
	const (
		delay    = 500 * time.Millisecond
		patience = 100 * time.Millisecond
	)
	synctest.Test(t, func(t *testing.T) {
		s := newRegister()
		holder, err := cluster(t, s.ServeHTTP).Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		var requests atomic.Int64
		waiter := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) == 1 {
				time.Sleep(delay)
			}
			s.ServeHTTP(w, r)
		})

		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err = waiter.Lock(ctx, "locks", "report", nil)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(patience)
		require.NoError(t, holder.Unlock())
		time.Sleep(2 * delay)
		synctest.Wait()

		assert.Equal(t, 4, s.last, "the holder and the waiter must each create and delete the key")
		assert.Zero(t, s.revision)
	})
}

// An attempt waits in a paused node, and another node refuses its replay. The first node resumes after the
// holder has released the lock.
func TestAttemptInAPausedNodeLeavesNoLock(t *testing.T) {
	const (
		patience = 100 * time.Millisecond
		release  = 3 * time.Second
		pause    = 4 * time.Second
	)
	synctest.Test(t, func(t *testing.T) {
		s := newRegister()
		holder, err := cluster(t, s.ServeHTTP).Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		waiter := cluster(t, after(pause, s.ServeHTTP), s.ServeHTTP)

		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err = waiter.Lock(ctx, "locks", "report", nil)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(release)
		require.NoError(t, holder.Unlock())
		time.Sleep(defaultLease / 3)
		synctest.Wait()

		assert.Equal(t, 4, s.last, "the holder and the waiter must each create and delete the key")
		assert.Zero(t, s.revision)
	})
}

func TestCanceledCallerDoesNotTryALock(t *testing.T) {
	inMemory(t, func(t *testing.T, s *register, c *Client) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := c.TryLock(ctx, "locks", "report", nil)
		assert.ErrorIs(t, err, context.Canceled)
		c.Close()
		assert.Zero(t, s.last)
	})
}

func TestTryLock(t *testing.T) {
	inMemory(t, func(t *testing.T, s *register, c *Client) {
		lock, err := c.TryLock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		_, err = c.TryLock(t.Context(), "locks", "report", nil)
		assert.ErrorIs(t, err, ErrLockHeld)
		require.NoError(t, lock.Unlock())

		s.set(func() { s.silent = true })
		_, err = c.TryLock(t.Context(), "locks", "report", nil)
		require.Error(t, err)
		assert.NotErrorIs(t, err, ErrLockHeld)
	})
}

// The first attempt acquires the lock, but its response is lost in an outage.
func TestLockWaitsThroughAnOutage(t *testing.T) {
	race.SkipSlow(t)
	for _, test := range []struct {
		outage time.Duration
		token  uint64
	}{
		{5 * time.Second, 1},
		{time.Minute, 2}, // the replayed response refers to a key that has expired
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newRegister()
			ends := time.Now().Add(test.outage)
			c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
				if time.Now().Before(ends) {
					s.ServeHTTP(httptest.NewRecorder(), r)
					respond(504, problemUnknown)(w, r)
					return
				}
				s.ServeHTTP(w, r)
			})
			lock, err := c.With(Options{TTL: 12 * time.Second}).Lock(t.Context(), "locks", "report", nil)
			require.NoError(t, err)
			assert.Equal(t, test.token, lock.Token)
			assert.LessOrEqual(t, time.Since(ends), 2*time.Second)
			assert.NoError(t, lock.Unlock())
		})
	}
}

func TestLockSurvivesAFailingNode(t *testing.T) {
	for name, fault := range map[string]http.HandlerFunc{
		"frozen":      hang,
		"partitioned": respond(503, problemNotApplied),
		"slow":        after(5*time.Second, respond(504, problemUnknown)),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newRegister()
				var failing atomic.Bool
				first := func(w http.ResponseWriter, r *http.Request) {
					if failing.Load() {
						fault(w, r)
						return
					}
					s.ServeHTTP(w, r)
				}
				c := cluster(t, first, s.ServeHTTP, s.ServeHTTP)
				lock, err := c.With(Options{TTL: 3 * time.Second}).Lock(t.Context(), "locks", "report", nil)
				require.NoError(t, err)
				failing.Store(true)
				time.Sleep(time.Minute)
				assert.NoError(t, lock.Unlock())
			})
		})
	}
}

// Four clients reacquire a lock as soon as they have released it.
func TestLockWaitersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRegister()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		longest := make([]time.Duration, 4)
		var programs sync.WaitGroup
		for i := range longest {
			c := cluster(t, s.ServeHTTP)
			programs.Go(func() {
				for ctx.Err() == nil {
					began := time.Now()
					lock, err := c.Lock(ctx, "locks", "printer", nil)
					longest[i] = max(longest[i], time.Since(began))
					if err != nil {
						return
					}
					time.Sleep(100 * time.Millisecond)
					assert.NoError(t, lock.Unlock())
				}
			})
		}
		programs.Wait()
		assert.LessOrEqual(t, slices.Max(longest), 3*time.Second, "the longest waits were %v", longest)
	})
}

func TestLockWaiterLongPolls(t *testing.T) {
	inMemory(t, func(t *testing.T, s *register, c *Client) {
		first, err := c.Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		const held = 10 * time.Second
		began := time.Now()
		time.AfterFunc(held, func() { _ = first.Unlock() })
		second, err := c.Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		late := time.Since(began) - held
		assert.LessOrEqual(t, late, maxHandoffDelay)
		assert.LessOrEqual(t, s.polls, 25)
		assert.NoError(t, second.Unlock())
	})
}

func TestUnlockDoesNotWaitForAFailingRenewal(t *testing.T) {
	inMemory(t, func(t *testing.T, s *register, c *Client) {
		lock, err := c.With(Options{TTL: time.Hour}).Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		s.set(func() { s.silent = true })
		time.Sleep(lock.renewAfter() + time.Second)

		began := time.Now()
		assert.True(t, IsTemporary(lock.Unlock()))
		assert.LessOrEqual(t, time.Since(began), defaultTimeout)
	})
}

func TestUnlockDuringARenewalDeletesTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRegister()
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			s.ServeHTTP(w, r)
			time.Sleep(time.Second) // delays the response
		})
		began := time.Now()
		lock, err := c.Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		time.Sleep(time.Until(began.Add(lock.renewAfter() + time.Second/2)))

		require.NoError(t, lock.Unlock())
		assert.Equal(t, 3, s.last, "a creation, one renewal and a delete")
		assert.Zero(t, s.revision)
	})
}

func TestUnlockAfterAPauseReportsTheLoss(t *testing.T) {
	inMemory(t, func(t *testing.T, s *register, c *Client) {
		lock, err := c.Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		s.set(func() { s.silent = true })
		synctest.Wait()
		lock.lastWrite = lock.lastWrite.Add(-time.Hour) // no timer has fired yet
		assert.ErrorIs(t, lock.Unlock(), ErrLockLost)
	})
}
