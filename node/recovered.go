package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// recoveredReportGap is the pause after which further recovered writes of a bucket are reported again.
const recoveredReportGap = time.Minute

// recoveredWrites is the state of saveRecovered.
type recoveredWrites struct {
	keys atomic.Int64 // keys saved

	// busy is a mutex that is held during a save, and guards lastSaved. All owners decline an object at
	// about the same time, and each concurrent save would add a sibling.
	busy      chan struct{}
	lastSaved map[string]time.Time // by bucket name
}

func newRecoveredWrites() *recoveredWrites {
	return &recoveredWrites{busy: make(chan struct{}, 1), lastSaved: map[string]time.Time{}}
}

// saveUnmerged implements antientropy.Config.SaveUnmerged.
func (in *instance) saveUnmerged(ctx context.Context, key ring.Key, object vclock.Object) error {
	values, err := in.valuesToSave(ctx, key, object)
	if err != nil {
		return err
	}
	for _, version := range object.Siblings {
		if version.IsDelete() {
			values = append(values, deleteMarker(version))
		}
	}
	return in.saveRecovered(ctx, key, values, "this node or their coordinator was removed from the ring while it was unreachable")
}

// deleteMarker returns the value that stands for a delete. A tombstone would be invisible, and soon be
// garbage collected.
func deleteMarker(version vclock.Sibling) vclock.Sibling {
	at := time.Unix(0, int64(version.Time)).UTC().Format(time.RFC3339Nano)
	return vclock.Sibling{ContentType: api.TypeRecoveredDelete, Value: fmt.Appendf(nil, `{"deleted_at":%q}`, at)}
}

// valuesToSave returns the values that a read of the object would return. The others are discarded,
// so it fails if one has expired only by this node's clock.
func (in *instance) valuesToSave(ctx context.Context, key ring.Key, object vclock.Object) ([]vclock.Sibling, error) {
	versions := slices.Clone(in.coordinator.VisibleObject(object).Siblings)
	values := slices.DeleteFunc(versions, func(version vclock.Sibling) bool { return version.Tombstone })

	now := uint64(in.config.machine.now().UnixNano())
	lastExpiry := uint64(0)
	for _, version := range object.Siblings {
		if version.Expired(now) && !version.IsDelete() {
			lastExpiry = max(lastExpiry, version.Expiry)
		}
	}
	if lastExpiry == 0 {
		return values, nil
	}

	// The key's own bucket may no longer be readable.
	bucketID, _ := in.buckets.Resolve(originalBucket(key) + api.RecoveredSuffix)
	median, err := in.coordinator.MedianTime(ctx, ring.NewKey(bucketID, key.Name))
	if err != nil {
		return nil, fmt.Errorf("confirm that a value has expired: %w", err)
	}
	if uint64(median.UnixNano()) < lastExpiry {
		return nil, errors.New("a value has expired only by the clock of this node: synchronize the clocks")
	}
	return values, nil
}

// originalBucket returns the name of a key's bucket without api.RecoveredSuffix, because a recovered
// bucket receives its own recovered writes.
func originalBucket(key ring.Key) string {
	return strings.TrimSuffix(ring.BucketName(key.Bucket), api.RecoveredSuffix)
}

// saveRecovered writes values that cannot stay in their bucket to its recovered bucket, and tells the
// operator. If it returns nil, they are on the disks of a quorum.
func (in *instance) saveRecovered(ctx context.Context, key ring.Key, values []vclock.Sibling, cause string) error {
	if len(values) == 0 {
		return nil
	}
	select {
	case in.recovered.busy <- struct{}{}:
		defer func() { <-in.recovered.busy }()
	case <-ctx.Done():
		return ctx.Err()
	}

	bucket := originalBucket(key)
	added, err := in.addMissingSiblings(ctx, bucket+api.RecoveredSuffix, key.Name, values)
	if err != nil {
		return err
	}
	if added {
		in.recovered.keys.Add(1)
	}

	// Report even if nothing was added, because an attempt that seemed to fail may have saved the values.
	if time.Since(in.recovered.lastSaved[bucket]) > recoveredReportGap {
		in.log.Warn("cannot merge writes into their bucket; moving them to a separate bucket for review", "bucket", bucket, "moved_to", bucket+api.RecoveredSuffix, "cause", cause)
		in.history.RecordRecoveredWrites(bucket)
	}
	in.recovered.lastSaved[bucket] = time.Now()
	return nil
}

// addMissingSiblings adds each value to a key as a sibling, unless an equal one exists, so that retries
// and other replicas add nothing.
func (in *instance) addMissingSiblings(ctx context.Context, bucket, name string, values []vclock.Sibling) (added bool, err error) {
	if reason := kv.ReadOnlyReason(in.Layout()); reason != "" {
		return false, errors.New(reason)
	}

	bucketID, _ := in.buckets.Resolve(bucket)
	key := ring.NewKey(bucketID, name)
	existing, err := in.coordinator.Get(ctx, key, quorum.ReadOptions{})
	if err != nil {
		return false, fmt.Errorf("read from %s: %w", bucket, err)
	}

	for _, value := range values {
		isEqual := func(other vclock.Sibling) bool {
			return !other.Tombstone && other.ContentType == value.ContentType && other.Expiry == value.Expiry && bytes.Equal(other.Value, value.Value)
		}
		if slices.ContainsFunc(existing.Object.Siblings, isEqual) {
			continue
		}
		value.Value = bytes.Clone(value.Value) // a write that fails may still be using its bytes
		_, err := in.coordinator.Put(ctx, key, request.RestoreValue([]vclock.Sibling{value}, 0), quorum.WriteOptions{EmptyContext: true})
		if err != nil {
			return false, fmt.Errorf("write to %s: %w", bucket, err)
		}
		added = true
	}
	return added, nil
}
