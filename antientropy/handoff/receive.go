package handoff

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	quorumrequest "github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxConcurrentMerges limits how many received batches are merged at a time. When a node returns, all
// others deliver their hints at once, and it has not yet learned its usual latency.
const maxConcurrentMerges = 2

// handleDelivery stores the objects that another node delivers.
func (d *Delivery) handleDelivery(ctx context.Context, _ ring.NodeID, layout *ring.Layout, req request) (response, error) {
	return d.storeReceivedObjects(ctx, layout, req.objects)
}

// storeReceivedObjects merges objects into the local store. It waits until they are on disk,
// because the sender then deletes its hints. A rejected object does not affect the others.
func (d *Delivery) storeReceivedObjects(ctx context.Context, layout *ring.Layout, objects []message.Object) (response, error) {
	results, err := d.mergeObjects(ctx, layout, objects)
	if err != nil {
		return nil, err // the sender has stopped waiting, and will retry
	}
	if slices.ContainsFunc(results, func(result objectResult) bool { return result.status == statusStored }) {
		if err := d.config.Sync(ctx); err != nil {
			return nil, fmt.Errorf("fsync hinted objects: %w", err)
		}
	}
	return results, nil
}

// mergeObjects waits for a slot, and merges a batch. It fails only if ctx ends.
func (d *Delivery) mergeObjects(ctx context.Context, layout *ring.Layout, objects []message.Object) (response, error) {
	select {
	case d.mergeSlots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-d.mergeSlots }()

	results := make(response, len(objects))
	task := d.config.Throttle.Begin(pacing.Repair)
	for i, object := range objects {
		if err := task.YieldForWrite(ctx, 1, len(object.Data)); err != nil {
			return nil, err
		}
		results[i] = d.receiveObject(layout, object)
	}
	return results, nil
}

// receiveObject validates and merges one object.
func (d *Delivery) receiveObject(layout *ring.Layout, object message.Object) objectResult {
	key := object.Key
	if !slices.Contains(d.ownersOf(layout, key), d.self) {
		reason := fmt.Sprintf("this node does not own partition %d (n=%d)", layout.Partition(key.Token), d.config.Buckets.ReplicaCount(key.Bucket))
		return objectResult{status: statusNotOwner, reason: reason}
	}
	if err := validateObject(object.Data); err != nil {
		return objectResult{status: statusFailed, reason: err.Error()}
	}

	err := d.config.Store.Merge(key, object.Data)
	switch {
	case err == nil:
		return objectResult{status: statusStored}
	case message.IsCollected(err):
		d.config.OnAlreadyCollected()
		return objectResult{status: statusCollected}
	default:
		return objectResult{status: statusFailed, reason: err.Error()}
	}
}

// ownersOf returns the current and pending owners of a key, without lost members. The caller must not
// modify the result.
func (d *Delivery) ownersOf(layout *ring.Layout, key ring.Key) []ring.NodeID {
	owners := layout.AllOwners(layout.Partition(key.Token), d.config.Buckets.ReplicaCount(key.Bucket))
	if len(layout.LostMembers()) == 0 {
		return owners
	}
	return slices.DeleteFunc(slices.Clone(owners), func(id ring.NodeID) bool {
		return slices.Contains(layout.LostMembers(), id)
	})
}

// validateObject returns an error if an encoded object is malformed, empty, or has an absurd timestamp.
func validateObject(encoded []byte) error {
	object, err := vclock.DecodeObject(encoded)
	switch {
	case err != nil:
		return err
	case object.Empty():
		return errors.New("the object is empty")
	case object.MaxTime() > quorumrequest.MaxTimestamp:
		return fmt.Errorf("version timestamp %d is beyond the year 2250", object.MaxTime())
	}
	return nil
}
