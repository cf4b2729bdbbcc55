package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/memnet"
)

// register is a node with one key, of a linearizable bucket.
type register struct {
	mu       sync.Mutex
	revision int // 0 = the key does not exist
	last     int
	expires  time.Time
	silent   bool // answers nobody
}

func (s *register) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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
	if match := r.Header.Get("If-Match"); match != "" && match != fmt.Sprintf(`"%d"`, s.revision) ||
		r.Header.Get("If-None-Match") == "*" && s.revision != 0 {
		w.WriteHeader(http.StatusPreconditionFailed)
		fmt.Fprint(w, `{"code":"precondition_failed","outcome":"not_applied"}`)
		return
	}
	s.last++
	if s.revision = s.last; r.Method == http.MethodDelete {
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
		s, pipes := &register{}, memnet.NewPipes()
		server := &http.Server{Handler: s}
		done := make(chan error, 1)
		go func() { done <- server.Serve(pipes) }()
		c, err := New(Config{Dial: func(context.Context, string, string) (net.Conn, error) {
			return pipes.Dial(), nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		run(t, s, c.With(Options{TTL: 12 * time.Second}))
		c.Close()
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		<-done
	})
}

// One program at a time has a lock, for as long as it wants, and each one a higher token.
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
				if holders++; holders != 1 || lock.Token <= last {
					t.Errorf("%d have the lock, token %d after %d", holders, lock.Token, last)
				}
				last = lock.Token
				time.Sleep(5 * time.Minute)
				if err := lock.Context().Err(); err != nil {
					t.Errorf("after five minutes: %v", err)
				}
				holders--
				if err := errors.Join(lock.Unlock(), lock.Unlock()); err != nil {
					t.Error(err)
				}
				if err := context.Cause(lock.Context()); !errors.Is(err, context.Canceled) {
					t.Errorf("after Unlock: %v", err)
				}
			})
		}
		began := time.Now()
		group.Wait()
		if took := time.Since(began); took > 25*time.Minute+5*time.Second {
			t.Errorf("it took %v to hand the lock on", took-25*time.Minute)
		}
	})
}

// The work under a lock ends before somebody else can have it.
func TestLostLock(t *testing.T) {
	for name, test := range map[string]struct {
		lose   func(s *register)
		within time.Duration // the context ends
	}{
		"nobody answers":   {func(s *register) { s.silent = true }, 9 * time.Second},
		"another holder":   {func(s *register) { s.last++; s.revision = s.last }, 5 * time.Second},
		"somebody deletes": {func(s *register) { s.revision = 0 }, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, func(t *testing.T, s *register, c *Client) {
				lock, err := c.Lock(t.Context(), "locks", "report", nil)
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				s.set(func() { test.lose(s) })
				began := time.Now()
				<-lock.Context().Done()
				if took := time.Since(began); took > test.within {
					t.Errorf("the context ended after %v, want %v", took, test.within)
				}
				if time.Now().After(s.expires) {
					t.Error("the key had expired before")
				}
				if err := context.Cause(lock.Context()); !errors.Is(err, ErrLockLost) {
					t.Errorf("the cause is %v", err)
				}
				if err := lock.Unlock(); !errors.Is(err, ErrLockLost) {
					t.Errorf("Unlock: %v", err)
				}
			})
		})
	}
}

// Who waits can give up. Who gives up while working gives the lock back all the same.
func TestLockWithinContext(t *testing.T) {
	inMemory(t, func(t *testing.T, s *register, c *Client) {
		ctx, cancel := context.WithCancel(t.Context())
		lock, err := c.Lock(ctx, "locks", "report", nil)
		if err != nil {
			t.Fatal(err)
		}
		short, end := context.WithTimeout(t.Context(), time.Minute)
		defer end()
		_, err = c.Lock(short, "locks", "report", nil)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a lock that is taken: got %v", err)
		}
		cancel()
		<-lock.Context().Done()
		if err := lock.Unlock(); err != nil || s.revision != 0 {
			t.Errorf("got %v, revision %d", err, s.revision)
		}
		s.set(func() { s.silent = true })
		var e *Error
		if _, err := c.Lock(t.Context(), "locks", "report", nil); !errors.As(err, &e) ||
			e.Outcome != api.Unknown {
			t.Errorf("a node that says nothing: got %v", err)
		}
	})
}
