package replica

import (
	"context"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
)

// MaxDiskReads is how many keys of one batch a replica reads from disk concurrently.
const MaxDiskReads = 8

// LargeObject is the size in bytes from which batches and listings learn the size of an object before they
// read it.
const LargeObject = 1 << 20

// errLargeObject leaves a key of a batch to a read of its own.
var errLargeObject = message.NewRefusal("the object is too large to be read in a batch")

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

// Read returns the object of a key, or only its digest. The bytes are shared with the store and
// must not be modified.
func (r *Replica) Read(_ ring.NodeID, ringVersion uint64, key ring.Key, digestOnly bool) (message.ReadResult, error) {
	result, err := r.readAndRevalidate(ringVersion, key, func() ([]byte, uint64, error) { return r.store.Get(key) })
	if digestOnly {
		result.Object = nil
	}
	return result, err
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
	response := ReadBatchResponse{Results: r.ReadBatch(ctx, ringVersion, &req)}
	size := 16
	for i := range response.Results {
		size += len(response.Results[i].Object) + 32
	}
	return message.Encode(&response, size), nil
}

// ReadBatch reads many keys, starting with those in memory, and returns one result per key. Once
// the objects exceed api.MaxBatchBytes, it returns only digests. Of a large object on disk, it returns
// only the size.
func (r *Replica) ReadBatch(ctx context.Context, ringVersion uint64, req *ReadBatchRequest) []BatchReadResult {
	var mu sync.Mutex
	var size int64 // of the objects included so far; guarded by mu
	limitSize := func(result *BatchReadResult, wantObject bool) {
		mu.Lock()
		defer mu.Unlock()
		fits := size == 0 || size+int64(len(result.Object)) <= api.MaxBatchBytes
		if !wantObject || result.Err != nil || !fits {
			result.Object = nil
			return
		}
		result.HasObject = true
		size += int64(len(result.Object))
	}

	results := make([]BatchReadResult, len(req.Keys))
	var onDisk []int
	for i, k := range req.Keys {
		result := &results[i]
		var inMemory bool
		result.ReadResult, inMemory, result.Err = r.TryRead("", ringVersion, k.Key, !k.WithObject)
		if !inMemory {
			onDisk = append(onDisk, i)
			continue
		}
		limitSize(result, k.WithObject)
	}

	var readers errgroup.Group
	readers.SetLimit(MaxDiskReads)
	for _, i := range onDisk {
		readers.Go(func() error {
			result := &results[i]
			k := req.Keys[i]
			result.Err = ctx.Err()
			if result.Err != nil {
				return nil
			}
			if size := r.store.ReadSize(k.Key, LargeObject); size >= LargeObject {
				result.Size = size
				result.Err = errLargeObject
				return nil
			}
			result.ReadResult, result.Err = r.Read("", ringVersion, k.Key, !k.WithObject)
			limitSize(result, k.WithObject)
			return nil
		})
	}
	_ = readers.Wait() // errors are reported per key
	return results
}
