package storage

import (
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// notePromise of a group is what this store has promised for the registers of the group: ballot(8)
// nonce(8) holder.
const notePromise = "promise/"

// promise is what a store has promised for one group.
type promise struct {
	mu   sync.Mutex                       // held while it changes
	made atomic.Pointer[register.Promise] // in force; nil = none
	kept atomic.Pointer[register.Promise] // and on disk
	// The highest counter of a register that was collected here. Another owner may still have its
	// tombstone, which would cover a new version with a lower counter. This is for the ballots of
	// this node, which do not outlive the process.
	collected atomic.Uint64
}

// collect notes that a register was collected.
func (p *promise) collect(o vclock.Object) {
	for counter := o.Siblings[0].Dot.Counter; ; {
		if was := p.collected.Load(); counter <= was || p.collected.CompareAndSwap(was, counter) {
			return
		}
	}
}

func (p *promise) ballot() register.Ballot {
	if made := p.made.Load(); made != nil {
		return made.Ballot
	}
	return 0
}

// Promise makes a promise for all registers of a group, unless a later one forbids that, and
// returns what is promised then. When it returns, that is on disk. From then on, Merge and Update
// refuse versions under earlier ballots, and what is read includes all that came before.
func (s *Store) Promise(
	c ring.ReplicaGroup, next register.Promise,
) (now register.Promise, err error) {
	if err := s.enter("promise"); err != nil {
		return now, err
	}
	defer s.gate.leave()
	if !s.trees.valid(c) {
		return now, fmt.Errorf("promise: no replica group of partition %d with n=%d", c.Partition,
			c.N)
	}
	p := &s.trees.of(c).promise
	if kept := p.kept.Load(); kept != nil && *kept == next {
		return next, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if made := p.made.Load(); made != nil && !made.Admits(next) {
		return *made, nil
	}
	p.made.Store(&next)
	s.drain(c.Partition) // later writes see it
	v := binary.BigEndian.AppendUint64(nil, uint64(next.Ballot))
	v = binary.BigEndian.AppendUint64(v, next.Nonce)
	var b leveldb.Batch
	b.Put(groupNote(notePromise, c), append(v, next.Holder...))
	err = s.write(&b)
	if err == nil {
		done := make(chan error, 1)
		s.Sync(func(err error) { done <- err })
		err = <-done
	}
	if err != nil {
		return now, fmt.Errorf("promise: %w", err)
	}
	p.kept.Store(&next)
	return next, nil
}

// overtakenError refuses a version of a register because this store has promised, or already holds,
// a later ballot.
type overtakenError struct {
	ring.Key
	by register.Ballot
}

func (e *overtakenError) Error() string {
	return fmt.Sprintf("%q of bucket %q: another owner has become its holder, in round %x", e.Name,
		e.Bucket, uint64(e.by))
}

// NotApplied reports that nothing was stored.
func (*overtakenError) NotApplied() bool { return true }

// Overtaken reports that the version has to be written again under a later ballot.
func (*overtakenError) Overtaken() bool { return true }

// Outcome classifies the error for package quorum.
func (*overtakenError) Outcome() string { return "stale" }

// admit returns an error if a version of a register must not be stored, because of what this store
// has promised. Nothing is stored if it has the version already, or a later one. The caller holds
// the stripe.
func (s *Store) admit(w *scratch, old, next vclock.Object) error {
	if old.Clock.Covers(next.Clock) {
		return nil
	}
	if by := s.trees.of(w.group).promise.ballot(); register.BallotOf(next) < by {
		return &overtakenError{w.key, by}
	}
	return nil
}

func parsePromise(v []byte) (p register.Promise, err error) {
	if len(v) < 16 {
		return p, fmt.Errorf("promise of %d bytes", len(v))
	}
	return register.Promise{
		Ballot: register.Ballot(binary.BigEndian.Uint64(v)), Nonce: binary.BigEndian.Uint64(v[8:]),
		Holder: ring.NodeID(v[16:]),
	}, nil
}

func (s *Store) loadPromises() error {
	prefix := storeKey(notePromise)
	return s.walk(s.db, util.BytesPrefix(prefix), func(k, v []byte) error {
		p, err := parsePromise(v)
		c, ok := parseGroupNote(prefix, k)
		if err != nil || !ok || !s.trees.valid(c) {
			return fmt.Errorf("%w: note %q of %x", ErrCorrupt, k, v)
		}
		made := &s.trees.of(c).promise
		made.made.Store(&p)
		made.kept.Store(&p)
		return nil
	})
}
