package replica

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// MaxDiskReads is how many keys of one batch a replica reads from disk concurrently.
const MaxDiskReads = 8

// LargeObject is the size in bytes from which an object on disk needs a read of its own instead of a batch.
const LargeObject = 1 << 20

// TryRead is like Read, but reads from memory only and never blocks. If ok is false, call Read.
func (r *Replica) TryRead(_ ring.NodeID, ringVersion uint64, key ring.Key, digestOnly bool) (result message.ReadResult, ok bool, err error) {
	result, err = r.readAndRevalidate(ringVersion, key, func() (object []byte, digest uint64, err error) {
		object, digest, ok = r.store.TryGet(key, digestOnly)
		if digestOnly && r.mustCheckBallot(key) {
			object, digest, ok = r.store.TryGet(key, false)
		}
		return object, digest, nil
	})
	if err != nil {
		return message.ReadResult{}, true, err
	}
	if digestOnly {
		result.Object = nil
	}
	return result, ok, nil
}

// Read returns the object of a key, or only its digest or size. The bytes are shared with the store and
// must not be modified.
func (r *Replica) Read(_ ring.NodeID, ringVersion uint64, key ring.Key, mode message.ReadMode) (message.ReadResult, error) {
	if size := r.sizeOverLimit(key, mode.Limit); size > 0 {
		return message.ReadResult{Size: size}, nil
	}
	result, err := r.readAndRevalidate(ringVersion, key, func() ([]byte, uint64, error) { return r.store.Get(key) })
	if mode.DigestOnly {
		result.Object = nil
	}
	return result, err
}

// sizeOverLimit returns the size of an object that reaches a message.ReadMode.Limit, and otherwise 0.
func (r *Replica) sizeOverLimit(key ring.Key, limit int) int {
	if limit == 0 {
		return 0
	}
	if size := r.store.ReadSize(key); size >= limit {
		return size
	}
	return 0
}

// readAndRevalidate calls get to read a key. It repeats that if either of these changed during the
// call:
//
//   - The ring. This node may no longer hold the key and may have dropped it, and a reader with an
//     old ring version must not see writes from after the floor was raised.
//   - The stable timestamp. With the earlier one, a version that was garbage collected in between
//     would look like one that this replica has not received. With the later one, a version that
//     arrived in between would look like one that was collected.
func (r *Replica) readAndRevalidate(ringVersion uint64, key ring.Key, get func() (object []byte, digest uint64, err error)) (message.ReadResult, error) {
	for {
		own, group, err := r.admitRead(ringVersion, key)
		if err != nil {
			return message.ReadResult{}, err
		}
		freshness := r.config.Freshness(group) // before the read, because catching up may end during it
		stable := r.store.StableTimestamp(key)
		object, digest, err := get()
		if err != nil {
			return message.ReadResult{}, err
		}

		if err := r.checkStoredBallot(key, object); err != nil {
			if own.Version() >= r.config.PromisesFrom() {
				// This replica can vote for the register again once it has a newer ballot.
				r.config.Repropose(key)
			}
			return message.ReadResult{}, err
		}
		if r.store.StableTimestamp(key) != stable || r.ringChanged(own, ringVersion) {
			continue
		}
		if r.generationEnded(own, key.Bucket) {
			return message.ReadResult{}, ErrOtherGeneration
		}
		dirty := r.config.Dirty.isDirty(key)
		return message.ReadResult{
			Object:          object,
			Digest:          digest,
			StableTimestamp: stable,
			Time:            version.Nanos(r.config.Now()),
			Dirty:           dirty,
			Freshness:       freshness,
		}, nil
	}
}

// admitRead is checkRingAndOwnership for reads. It also refuses if the store is recovering: one
// that has lost data, or is still receiving the partition, would report missing keys as not found.
func (r *Replica) admitRead(ringVersion uint64, key ring.Key) (*ring.Layout, ring.ReplicaGroup, error) {
	if err := r.CheckReadable(); err != nil {
		return nil, ring.ReplicaGroup{}, err
	}
	own, group, err := r.checkRingAndOwnership(ringVersion, key)
	if err != nil {
		return nil, ring.ReplicaGroup{}, err
	}
	if err := r.checkRecovered(ringVersion, group); err != nil {
		return nil, ring.ReplicaGroup{}, err
	}
	return own, group, nil
}

// CheckReadable returns the reason why this replica refuses all reads, or nil. The node reports it as an
// impairment, so every condition that does not depend on the key belongs here.
func (r *Replica) CheckReadable() error {
	if err := r.store.CheckReadable(); err != nil {
		return fmt.Errorf("this replica cannot serve reads: %w", err)
	}
	return nil
}

// HandleReadBatch serves an encoded ReadBatchRequest.
func (r *Replica) HandleReadBatch(ctx context.Context, _ ring.NodeID, ringVersion uint64, payload []byte) ([]byte, error) {
	req, err := message.Decode(payload, ReadBatchRequest{})
	if err != nil {
		return nil, message.NewRefusal("reads: %v", err)
	}
	results, err := r.ReadBatch(ctx, ringVersion, &req)
	if err != nil {
		return nil, err
	}
	response := ReadBatchResponse{Results: results}
	size := 16
	for i := range response.Results {
		size += len(response.Results[i].Object) + 32
	}
	return message.Encode(&response, size), nil
}

// ReadBatch reads many keys, starting with those in memory, and returns one result per key. Of the objects
// beyond the request's limit, and of large ones on disk, it returns only the size.
func (r *Replica) ReadBatch(ctx context.Context, ringVersion uint64, req *ReadBatchRequest) ([]BatchReadResult, error) {
	limit := newReadLimit(cmp.Or(req.MaxBytes, api.MaxBatchBytes))
	results := make([]BatchReadResult, len(req.Keys))
	var onDisk []int
	tokenAt := func(i int) uint64 { return req.Keys[i].Key.Token }
	for i := range r.prefetched(len(req.Keys), tokenAt) {
		var inMemory bool
		results[i], inMemory = r.tryReadWithin(ctx, limit, ringVersion, req.Keys[i])
		if !inMemory {
			onDisk = append(onDisk, i)
		}
	}

	readConcurrently(onDisk, func(i int) { results[i] = r.readWithin(ctx, limit, ringVersion, req.Keys[i]) })
	return results, limit.err
}

// readConcurrently calls read for each position, up to MaxDiskReads at a time. A goroutine for each would cost a
// third as much as a read from the page cache, because its stack has to grow.
func readConcurrently(positions []int, read func(i int)) {
	var taken atomic.Int64
	work := func() {
		for next := taken.Add(1); next <= int64(len(positions)); next = taken.Add(1) {
			read(positions[next-1])
		}
	}
	var others sync.WaitGroup
	for range min(len(positions), MaxDiskReads) - 1 {
		others.Go(work)
	}
	work()
	others.Wait()
}

// prefetched yields the positions of count keys, each after the store has prepared for reading it from memory.
func (r *Replica) prefetched(count int, tokenAt func(i int) uint64) iter.Seq[int] {
	return func(yield func(int) bool) {
		tokens := make([]uint64, 0, min(count, storage.MaxPrefetch))
		for i := range count {
			if i%storage.MaxPrefetch == 0 {
				tokens = tokens[:min(count-i, storage.MaxPrefetch)]
				for j := range tokens {
					tokens[j] = tokenAt(i + j)
				}
				r.store.Prefetch(tokens)
				r.config.Dirty.prefetch(tokens)
			}
			if !yield(i) {
				return
			}
		}
	}
}

// tryReadWithin is TryRead for one key of a batch.
func (r *Replica) tryReadWithin(ctx context.Context, limit *readLimit, ringVersion uint64, k BatchKey) (_ BatchReadResult, ok bool) {
	if size := limit.sizeIfReached(k.WithObject); size > 0 {
		return leftOut(size), true
	}
	result, ok, err := r.TryRead("", ringVersion, k.Key, !k.WithObject)
	if !ok || err != nil {
		return BatchReadResult{Err: err}, ok
	}
	if !limit.admit(ctx, k.WithObject, len(result.Object), 0) {
		return leftOut(len(result.Object)), true
	}
	return BatchReadResult{ReadResult: result, HasObject: k.WithObject}, true
}

// readWithin is Read for one key of a batch.
func (r *Replica) readWithin(ctx context.Context, limit *readLimit, ringVersion uint64, k BatchKey) BatchReadResult {
	if err := ctx.Err(); err != nil {
		return BatchReadResult{Err: err}
	}
	expected, fits := r.admitFromDisk(ctx, limit, k)
	if !fits {
		return leftOut(expected)
	}
	result, err := r.Read("", ringVersion, k.Key, message.ReadMode{})
	if err != nil {
		return BatchReadResult{Err: err}
	}
	fits = limit.admit(ctx, k.WithObject, len(result.Object), expected)
	if !k.WithObject {
		result.Object = nil
	} else if !fits {
		return leftOut(len(result.Object))
	}
	return BatchReadResult{ReadResult: result, HasObject: k.WithObject}
}

// admitFromDisk returns the expected size of an object that is not cached, and whether it may be read.
func (r *Replica) admitFromDisk(ctx context.Context, limit *readLimit, k BatchKey) (size int, fits bool) {
	if size := limit.sizeIfReached(k.WithObject); size > 0 {
		return size, false
	}
	size = r.store.ReadSize(k.Key)
	return size, size < LargeObject && limit.admit(ctx, k.WithObject, size, 0)
}

func leftOut(size int) BatchReadResult {
	return BatchReadResult{ReadResult: message.ReadResult{Size: size}, Err: errLeftOut}
}
