package sums

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Store is this node's store, as the package needs it. *storage.Store implements it.
type Store interface {
	// Leaves appends the hashes of the leaves of a group's Merkle tree; 0 = an empty leaf.
	Leaves(dst []uint64, c ring.ReplicaGroup) []uint64
	// ReadLeaves calls yield for the objects in ascending leaves of the whole ring. A leaf is
	// complete if all of them could be read.
	ReadLeaves(c ring.ReplicaGroup, leaves []int,
		yield func(at int, key ring.Key, object []byte, digest uint64) bool) (complete []bool,
		err error)
	// Votes reports whether what the store does not hold counts as absent, TreeReady whether the
	// tree of a group matches its objects.
	Votes(c ring.ReplicaGroup) bool
	TreeReady(c ring.ReplicaGroup) bool
}

const (
	readAtOnce = 64      // leaves that one call of the store reads
	maxKeys    = 200_000 // in one answer
	// maxListed is about how much memory the keys in an answer take, unless it is about one of the
	// smallest ranges. Whoever compares asks for several ranges at a time.
	maxListed = 4 << 20
	keyCost   = 48 // of a key beside its name
)

// leafSum is the sum over the keys of a leaf, as long as it stays as it was.
type leafSum struct {
	hash  uint64 // of the leaf in the Merkle tree
	sum   uint64
	until uint64 // something expires then, in nanoseconds since 1970; 0 = nothing
}

// local sums up what the store of this node shows. It remembers the sum of each leaf together with
// the hash of the leaf, so it reads only what has changed. While nobody asks, it costs nothing.
type local struct {
	store Store
	shown func(vclock.Object) vclock.Object
	now   func() uint64 // nanoseconds since 1970
	rest  func()        // called between two reads, so that requests do not wait

	turn   chan struct{}                   // held while leaves are read: one reader is enough
	known  map[ring.ReplicaGroup][]leafSum // for who holds turn, as the next one
	latest uint64                          // the clock has said this
}

var errNoVote = errors.New("this node cannot say what is absent: it has lost data, or is being " +
	"repaired")

// check returns nil if the store can say what is absent in a group.
func (l *local) check(c ring.ReplicaGroup) error {
	if l.store.Votes(c) && l.store.TreeReady(c) {
		return nil
	}
	return errNoVote
}

// leaves returns the sums of some leaves of a group, which are numbered over the whole ring.
func (l *local) leaves(ctx context.Context, c ring.ReplicaGroup, from, to int) ([]uint64, error) {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := l.check(c); err != nil {
		return nil, err
	}
	if now := l.now(); now+uint64(time.Second) < l.latest {
		l.latest = now
		clear(l.known) // by the wrong time, some values had expired
	} else {
		l.latest = max(l.latest, now)
	}
	hashes := l.store.Leaves(nil, c)
	first := c.Partition * len(hashes)
	if from < first || to > first+len(hashes) || from > to {
		return nil, fmt.Errorf("there are no leaves %d to %d in partition %d", from, to,
			c.Partition)
	}
	known := l.known[c]
	if known == nil {
		if !slices.ContainsFunc(hashes, func(hash uint64) bool { return hash != 0 }) {
			return make([]uint64, to-from), nil // most groups are never used
		}
		known = make([]leafSum, len(hashes))
		l.known[c] = known
	}
	var changed []int
	for leaf := from; leaf < to; leaf++ {
		k := &known[leaf-first]
		if k.hash != hashes[leaf-first] || k.until != 0 && l.now() >= k.until {
			changed = append(changed, leaf)
		}
	}
	for some := range slices.Chunk(changed, readAtOnce) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if err := l.read(c, some, known, first); err != nil {
			return nil, err
		}
		l.rest()
	}
	sums := make([]uint64, 0, to-from)
	for _, k := range known[from-first : to-first] {
		sums = append(sums, k.sum)
	}
	return sums, nil
}

// parts returns the sums of the parts of a span within a partition.
func (l *local) parts(ctx context.Context, c ring.ReplicaGroup, in span) ([]uint64, error) {
	leaves, err := l.leaves(ctx, c, in.from, in.to)
	if err != nil {
		return nil, err
	}
	sums := make([]uint64, 0, len(leaves)/in.unit+1)
	for i, sum := range leaves {
		// parts begin at multiples of their size
		if i == 0 || (in.from+i)%in.unit == 0 {
			sums = append(sums, 0)
		}
		sums[len(sums)-1] += sum
	}
	return sums, nil
}

// read computes the sums of leaves anew.
func (l *local) read(c ring.ReplicaGroup, leaves []int, known []leafSum, first int) error {
	sums := make([]leafSum, len(leaves))
	err := l.each(c, leaves, func(at int, key ring.Key, object vclock.Object, digest uint64) {
		s := &sums[at]
		sum, until := sumOf(key, object, l.now())
		s.sum += sum
		s.hash ^= ring.LeafHash(key.Token, digest) // as the tree does
		if until != 0 && (s.until == 0 || until < s.until) {
			s.until = until
		}
	})
	if err != nil {
		return err
	}
	for i, leaf := range leaves {
		known[leaf-first] = sums[i]
	}
	return nil
}

// each calls yield for all objects in some leaves, as readers see them.
func (l *local) each(
	c ring.ReplicaGroup, leaves []int,
	yield func(at int, key ring.Key, object vclock.Object, digest uint64),
) error {
	var failed error
	complete, err := l.store.ReadLeaves(c, leaves,
		func(at int, key ring.Key, object []byte, digest uint64) bool {
			o, err := vclock.DecodeObject(object)
			if err != nil {
				failed = fmt.Errorf("read a key of bucket %s: %w", key.Bucket, err)
				return false
			}
			yield(at, key, l.shown(o), digest)
			return true
		})
	if err = cmp.Or(failed, err); err != nil {
		return err
	}
	if slices.Contains(complete, false) {
		return errNoVote
	}
	return nil
}

// keys returns the sums of all keys in some leaves of a group that have a value. It takes what they
// need from room, which the groups of an answer share.
func (l *local) keys(
	ctx context.Context, c ring.ReplicaGroup, from, to int, room *int,
) (keys []keySum, err error) {
	if err := l.check(c); err != nil {
		return nil, err
	}
	leaves := make([]int, 0, to-from)
	for leaf := from; leaf < to; leaf++ {
		leaves = append(leaves, leaf)
	}
	for some := range slices.Chunk(leaves, readAtOnce) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		err := l.each(c, some, func(_ int, key ring.Key, object vclock.Object, _ uint64) {
			if sum, _ := sumOf(key, object, l.now()); sum != 0 {
				keys = append(keys, keySum{key.Bucket, key.Name, sum})
				*room -= keyCost + len(key.Name)
			}
		})
		if err != nil {
			return nil, err
		}
		if len(keys) > maxKeys || *room < 0 {
			return nil, errors.New("there are too many keys for one answer")
		}
		runtime.Gosched() // only who holds turn may rest
	}
	return keys, nil
}

// sumOf returns the sum of a key: a hash over its name and the values that readers see, in any
// order. It is 0 if there are none. until is when the next of them expires; 0 = never.
func sumOf(key ring.Key, shown vclock.Object, now uint64) (sum, until uint64) {
	var b [24]byte
	values := uint64(0)
	for i := range shown.Siblings {
		s := &shown.Siblings[i]
		if s.Tombstone || s.Expired(now) {
			continue
		}
		if s.Expiry != 0 && (until == 0 || s.Expiry < until) {
			until = s.Expiry
		}
		binary.BigEndian.PutUint64(b[:], ring.Digest([]byte(s.ContentType)))
		binary.BigEndian.PutUint64(b[8:], ring.Digest(s.Value))
		binary.BigEndian.PutUint64(b[16:], s.Expiry)
		values += ring.Digest(b[:]) | 1
	}
	if values == 0 {
		return 0, 0
	}
	binary.BigEndian.PutUint64(b[:], ring.NewKey(key.Bucket, key.Name).Token)
	binary.BigEndian.PutUint64(b[8:], values)
	return ring.Digest(b[:16]) | 1, until
}
