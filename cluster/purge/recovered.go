package purge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// recoveredReportGap is the pause after which further recovered writes of a bucket are reported again.
const recoveredReportGap = time.Minute

// RecoveredKeys returns how many keys have been saved in recovered buckets since New.
func (p *Purger) RecoveredKeys() int64 { return p.recoveredKeys.Load() }

// SaveUnmerged saves the values and deletes of an object that its owners have declined after a node's
// removal. If it returns nil, they are on the disks of a quorum. Repeating it adds nothing.
func (p *Purger) SaveUnmerged(ctx context.Context, key ring.Key, object vclock.Object) error {
	if !ring.IsClientBucket(key.Bucket) {
		return nil // the slots and tokens of transactions, and history entries, are of no use in another bucket
	}
	values, err := p.valuesToSave(ctx, object)
	if err != nil {
		return err
	}
	for _, version := range object.Siblings {
		if version.IsDelete() {
			values = append(values, deleteMarker(version))
		}
	}
	return p.saveRecovered(ctx, key, values, "this node was removed from the ring while it was unreachable, or a fallback replica had a slow clock")
}

// deleteMarker returns the value that stands for a delete. A tombstone would be invisible, and soon be
// garbage collected.
func deleteMarker(version vclock.Sibling) vclock.Sibling {
	at := time.Unix(0, int64(version.Time)).UTC().Format(time.RFC3339Nano)
	return vclock.Sibling{ContentType: api.TypeRecoveredDelete, Value: fmt.Appendf(nil, `{"deleted_at":%q}`, at)}
}

// valuesToSave returns the values that a read of the object would return. The others are discarded,
// so it fails while only this node's clock would decide what has expired.
func (p *Purger) valuesToSave(ctx context.Context, object vclock.Object) ([]vclock.Sibling, error) {
	if !p.config.Clock.Await(ctx) {
		return nil, errors.New("cannot compare clocks to tell which values have expired: check the connections to the other nodes")
	}
	versions := slices.Clone(p.config.Coordinator.VisibleObject(object).Siblings)
	return slices.DeleteFunc(versions, func(version vclock.Sibling) bool { return version.Tombstone }), nil
}

// originalBucket returns the name of a key's bucket without api.RecoveredSuffix, because a recovered
// bucket receives its own recovered writes.
func originalBucket(key ring.Key) string {
	return strings.TrimSuffix(ring.BucketName(key.Bucket), api.RecoveredSuffix)
}

// saveRecovered writes values that cannot stay in their bucket to its recovered bucket, and tells the
// operator. If it returns nil, they are on the disks of a quorum.
func (p *Purger) saveRecovered(ctx context.Context, key ring.Key, values []vclock.Sibling, cause string) error {
	if len(values) == 0 {
		return nil
	}
	select {
	case p.saving <- struct{}{}:
		defer func() { <-p.saving }()
	case <-ctx.Done():
		return ctx.Err()
	}

	bucket := originalBucket(key)
	added, err := p.addMissingSiblings(ctx, bucket+api.RecoveredSuffix, key.Name, values)
	if err != nil {
		return err
	}
	if added {
		p.recoveredKeys.Add(1)
	}

	// Report even if nothing was added, because an attempt that seemed to fail may have saved the values.
	if time.Since(p.lastSaved[bucket]) > recoveredReportGap {
		p.config.Logger.Warn("cannot merge writes into their bucket; moving them to a separate bucket for review", "bucket", bucket, "moved_to", bucket+api.RecoveredSuffix, "cause", cause)
		p.config.OnRecovered(bucket)
	}
	p.lastSaved[bucket] = time.Now()
	return nil
}

// addMissingSiblings adds each value to a key as a sibling, unless an equal one exists, so that retries
// and other replicas add nothing.
func (p *Purger) addMissingSiblings(ctx context.Context, bucket, name string, values []vclock.Sibling) (added bool, err error) {
	if reason := p.config.ReadOnlyReason(); reason != "" {
		return false, errors.New(reason)
	}

	bucketID, _ := p.config.Buckets.Resolve(bucket)
	key := ring.NewKey(bucketID, name)
	existing, err := p.config.Coordinator.Get(ctx, key, quorum.ReadOptions{Sloppy: quorum.No})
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
		_, err := p.config.Coordinator.Put(ctx, key, request.RestoreValue([]vclock.Sibling{value}, 0), quorum.WriteOptions{EmptyContext: true, Sloppy: quorum.No})
		if err != nil {
			return false, fmt.Errorf("write to %s: %w", bucket, err)
		}
		added = true
	}
	return added, nil
}
