package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/backup/store"
)

// datedStore is a real store whose file times are virtual.
type datedStore interface {
	store.Store
	// putAt is Put with a modification time. It must not run concurrently with other methods.
	putAt(ctx context.Context, name string, data []byte, modified time.Time) error
}

type datedDir struct{ store.Dir }

func newDatedDir(t *testing.T) datedStore { return datedDir{store.Dir(simDir(t))} }

func (d datedDir) putAt(ctx context.Context, name string, data []byte, modified time.Time) error {
	if err := d.Put(ctx, name, data); err != nil {
		return err
	}
	return os.Chtimes(filepath.Join(string(d.Dir), name), modified, modified)
}

type datedS3 struct {
	store.Store
	clock gofakes3.TimeSourceAdvancer
}

// newDatedS3 needs credentials in the environment.
func newDatedS3(t *testing.T) datedStore {
	clock := gofakes3.FixedTimeSource(time.Now().UTC())
	backend := s3mem.New(s3mem.WithTimeSource(clock))
	require.NoError(t, backend.CreateBucket("safe"))
	server := handlerTransport{gofakes3.New(backend).Server()}
	s3, err := store.NewS3(&url.URL{Scheme: "http", Host: "s3.test"}, "eu-west-1", "safe", "rondo", server)
	require.NoError(t, err)
	return datedS3{Store: s3, clock: clock}
}

func (s datedS3) putAt(ctx context.Context, name string, data []byte, modified time.Time) error {
	s.clock.Advance(modified.Truncate(time.Second).Sub(s.clock.Now())) // S3 counts whole seconds
	return s.Put(ctx, name, data)
}

// handlerTransport serves requests without sockets, which would stop virtual time.
type handlerTransport struct{ handler http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength))
	if r.Body == nil {
		r.Body = http.NoBody
	}
	w := httptest.NewRecorder()
	h.handler.ServeHTTP(w, r)
	return w.Result(), nil
}

// faultyLocation is a store that can be full, and can kill the processes that use it.
type faultyLocation struct {
	store datedStore

	capacity atomic.Int64 // in bytes; 0 = unlimited
	used     atomic.Int64

	// steps advances before and after each Put and Remove. A kill at any other moment would leave the same
	// files as at one of those.
	steps   atomic.Int64
	killAt  atomic.Int64       // the step at which a process dies; 0 = none
	victims chan *locationUser // receives that process

	mu    sync.Mutex // held during each operation of a locationUser
	sizes map[string]int
}

func newFaultyLocation(s datedStore) *faultyLocation {
	return &faultyLocation{store: s, victims: make(chan *locationUser, 1), sizes: map[string]int{}}
}

// locationUser is the store.Store of one process.
type locationUser struct {
	location *faultyLocation
	node     string
	isDead   atomic.Bool
	crashed  chan struct{} // the test closes it once it has crashed the node of a victim
}

func (l *faultyLocation) newUser(node string) *locationUser {
	return &locationUser{location: l, node: node, crashed: make(chan struct{})}
}

var errKilled = errors.New("the process was killed")

// do runs an operation, unless the process is dead. A dead one learns nothing until its node has crashed.
func (u *locationUser) do(operation func() error) (err error) {
	time.Sleep(time.Millisecond)
	u.location.mu.Lock()
	if !u.isDead.Load() {
		err = operation()
	}
	u.location.mu.Unlock()
	if u.isDead.Load() {
		<-u.crashed
		return errKilled
	}
	return err
}

func (u *locationUser) step() {
	if u.location.steps.Add(1) == u.location.killAt.Load() {
		u.isDead.Store(true)
		u.location.victims <- u
	}
}

// change runs an operation that gives a file a new size.
func (u *locationUser) change(name string, size int, operation func() error) error {
	l := u.location
	return u.do(func() error {
		u.step()
		if u.isDead.Load() {
			return errKilled
		}
		defer u.step()
		if capacity := l.capacity.Load(); capacity > 0 && l.used.Load()+int64(size) > capacity {
			return syscall.ENOSPC
		}
		if err := operation(); err != nil {
			return err
		}
		l.used.Add(int64(size - l.sizes[name]))
		l.sizes[name] = size
		return nil
	})
}

func (u *locationUser) Put(ctx context.Context, name string, data []byte) error {
	return u.change(name, len(data), func() error { return u.location.store.putAt(ctx, name, data, time.Now()) })
}

func (u *locationUser) Remove(ctx context.Context, name string) error {
	return u.change(name, 0, func() error { return u.location.store.Remove(ctx, name) })
}

func (u *locationUser) Get(ctx context.Context, name string) (data []byte, err error) {
	err = u.do(func() (err error) {
		data, err = u.location.store.Get(ctx, name)
		return err
	})
	return data, err
}

func (u *locationUser) List(ctx context.Context, dir string) (files []store.File, err error) {
	err = u.do(func() (err error) {
		files, err = u.location.store.List(ctx, dir)
		return err
	})
	return files, err
}

// stalledReader is a store that reads no data file until resume is closed.
type stalledReader struct {
	store.Store
	resume    <-chan struct{}
	isStalled atomic.Bool
}

func (s *stalledReader) Get(ctx context.Context, name string) ([]byte, error) {
	if strings.HasPrefix(name, "data/") {
		s.isStalled.Store(true)
		<-s.resume
	}
	return s.Store.Get(ctx, name)
}
