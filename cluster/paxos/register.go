package paxos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// register is this node's acceptor for one register.
//
// A reply must never depend on a record that may not be on disk. Reading a record does not prove
// that it is durable: the process may have been killed between write and fsync. After a failed
// PutMeta, even the previous record may be gone. So synced is true only once PutMeta has succeeded
// for the current record, and the acceptor replies only then.
type register struct {
	name  string
	store Store

	// ioLock is held while the record is read, changed and written. It guards loaded and synced.
	ioLock contextMutex
	loaded bool // the record has been read from the store
	synced bool // the record is known to be on disk

	// mu guards the fields below. It is never held during I/O. Changing record requires both locks,
	// so either is enough to read it.
	mu          sync.Mutex
	record      record    // the bytes of its Value are never modified
	acceptedAt  time.Time // when the value was accepted, or read from disk
	chosenBelow uint64    // values have been chosen for all instances below this one
	warned      bool      // whether an unreadable record was logged
}

func newRegister(name string, store Store) *register {
	return &register{name: name, store: store, ioLock: make(contextMutex, 1)}
}

// storeKey returns the name of the record in the store.
func (r *register) storeKey() string { return "paxos/" + r.name }

// respond runs the acceptor on a request, and returns its response once the new state is on disk.
func (r *register) respond(ctx context.Context, m message) (response, error) {
	if err := r.ioLock.lock(ctx); err != nil {
		return response{}, fmt.Errorf("wait for the previous request: %w", err)
	}
	defer r.ioLock.unlock()
	if err := r.load(); err != nil {
		return response{}, err
	}

	next := r.record
	switch {
	case m.instance <= next.abstainThrough:
		// This is checked first, because the record may be older than the lost promises.
		return response{refused: fmt.Sprintf("it may have lost promises up to instance %d", next.abstainThrough)}, nil
	case m.instance < next.instance:
		return response{refused: fmt.Sprintf("it has moved on to instance %d, and has forgotten earlier ones", next.instance)}, nil
	case m.instance > next.instance:
		// Admit has checked that values have been chosen for the earlier instances.
		next = record{abstainThrough: next.abstainThrough, instance: m.instance}
	}

	var reply Reply
	next.Acceptor, reply = next.Acceptor.Receive(m.Request)
	changed := next.instance != r.record.instance || !next.equal(r.record.Acceptor)
	if changed || !r.synced {
		if m.Kind == Accept {
			next.Value = bytes.Clone(next.Value) // the message is not retained
		}
		if err := r.save(next); err != nil {
			return response{}, err
		}
	}
	return response{reply: reply}, nil
}

// abstain raises the instance up to which the acceptor refuses all requests.
func (r *register) abstain(through uint64) error {
	r.ioLock <- struct{}{}
	defer r.ioLock.unlock()
	if err := r.load(); errors.Is(err, ErrEncoding) {
		// The record is corrupt. Overwrite it: through covers every instance that it may be about.
		r.loaded = true
		r.synced = false
	} else if err != nil {
		return err
	}
	next := r.record
	next.abstainThrough = max(next.abstainThrough, through)
	if r.synced && next.abstainThrough == r.record.abstainThrough {
		return nil
	}
	return r.save(next)
}

// load reads the record if that has not happened yet. The caller holds ioLock.
func (r *register) load() error {
	if r.loaded {
		return nil
	}
	b, err := r.store.GetMeta(r.storeKey())
	if err != nil {
		return err
	}
	var rec record
	if len(b) > 0 {
		rec, err = decodeRecord(b)
		if err != nil {
			return err
		}
	}
	r.loaded = true
	r.setCurrentRecord(rec)
	return nil
}

// save writes the record to disk and then makes it the current one. The caller holds ioLock.
func (r *register) save(rec record) error {
	r.synced = false
	if err := r.store.PutMeta(r.storeKey(), rec.encode()); err != nil {
		return fmt.Errorf("persist the acceptor state: %w", err)
	}
	r.synced = true
	r.setCurrentRecord(rec)
	return nil
}

// setCurrentRecord makes a record the current one, and notes the time if it has a new accepted
// proposal.
func (r *register) setCurrentRecord(rec record) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec.Accepted != r.record.Accepted || rec.instance != r.record.instance {
		r.acceptedAt = time.Now()
	}
	r.record = rec
}

// tryLoad loads the record unless another call holds ioLock.
func (r *register) tryLoad() error {
	if !r.ioLock.tryLock() {
		return nil
	}
	defer r.ioLock.unlock()
	return r.load()
}

// markFirstFailure returns true on the first call only.
func (r *register) markFirstFailure() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := !r.warned
	r.warned = true
	return first
}

func (r *register) undecidedValue() (instance uint64, value []byte, since time.Time, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.record.Accepted.IsZero() || r.record.instance < r.chosenBelow {
		return 0, nil, time.Time{}, false
	}
	return r.record.instance, r.record.Value, r.acceptedAt, true
}

func (r *register) markChosenBelow(below uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.chosenBelow = max(r.chosenBelow, below)
}

// contextMutex is a mutex whose waiters can give up. Unlike a sync.Mutex, it does not hold up
// virtual time in tests.
type contextMutex chan struct{}

func (m contextMutex) lock(ctx context.Context) error {
	select {
	case m <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// tryLock acquires the mutex if it is free, and reports whether it did.
func (m contextMutex) tryLock() bool {
	select {
	case m <- struct{}{}:
		return true
	default:
		return false
	}
}

func (m contextMutex) unlock() { <-m }
