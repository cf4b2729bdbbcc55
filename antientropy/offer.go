package antientropy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// A node with a removalRecord offers its objects and hints instead of pushing them. An owner merges
// an offered object completely or not at all. If it declines, the sender saves the versions that may
// exist nowhere else, and only then deletes its replica. See docs/design/gc.md.

// offer offers objects to an owner, which may be this node. When it returns, the unresolved versions of
// all declined objects are saved.
func (r *Repairer) offer(ctx context.Context, layout *ring.Layout, removal *removalRecord, to ring.NodeID, objects []message.Object) (offerResponse, error) {
	request := offerRequest{objects: objects}
	var results offerResponse
	var err error
	if to == r.self {
		results, err = r.mergeOffered(ctx, layout, objects)
	} else {
		results, err = offerMethod.Call(ctx, r.config.RPC, to, layout, request)
	}
	if err != nil {
		return nil, fmt.Errorf("offer: %w", err)
	}

	for i, result := range results {
		if len(result.unresolved) == 0 {
			continue
		}
		if err := r.saveUnresolved(ctx, layout, removal, objects[i], result.unresolved); err != nil {
			return nil, fmt.Errorf("save key %s, which cannot be merged: %w", redact.Key(objects[i].Key.Name), err)
		}
	}
	return results, nil
}

// saveUnresolved saves the given versions of an object, except those that provably reached the owners,
// or else were never acknowledged.
func (r *Repairer) saveUnresolved(ctx context.Context, layout *ring.Layout, removal *removalRecord, offered message.Object, unresolved []vclock.Dot) error {
	object, err := vclock.DecodeObject(offered.Data)
	if err != nil {
		return err
	}
	if object.IsRegister() && layout.WasAutoRemoved(r.self) {
		return nil // an acknowledged version was on a majority, which an automatic removal never loses
	}

	replicatedUpTo := removal.replicatedUpTo(r.groupOf(layout, offered.Key))
	object.Siblings = slices.DeleteFunc(object.Siblings, func(version vclock.Sibling) bool {
		isDeletedOrFailed := removal.lossless && version.NeededMajority()
		return isDeletedOrFailed || version.Time <= replicatedUpTo || !slices.Contains(unresolved, version.Dot)
	})
	if len(object.Siblings) == 0 {
		return nil
	}
	return r.config.SaveUnmerged(ctx, offered.Key, object)
}

func (r *Repairer) groupOf(layout *ring.Layout, key ring.Key) ring.ReplicaGroup {
	return ring.ReplicaGroup{Partition: layout.Partition(key.Token), N: r.config.Buckets.ReplicaCount(key.Bucket)}
}

// mustOfferHints implements handoff.Config.MustOffer.
func (r *Repairer) mustOfferHints() (bool, error) {
	removal, err := r.loadRemoval()
	return removal != nil, err
}

// offerHints implements handoff.Config.Offer.
func (r *Repairer) offerHints(ctx context.Context, layout *ring.Layout, to ring.NodeID, objects []message.Object) (failures []string, err error) {
	removal, err := r.loadRemoval()
	if err != nil {
		return nil, err
	}
	if removal == nil {
		removal = &removalRecord{} // versions of fallback replicas, of which none is known to be replicated
	}
	results, err := r.offer(ctx, layout, removal, to, objects)
	for _, result := range results {
		failures = append(failures, result.failure)
	}
	return failures, err
}

// offerIfRemoved offers the objects of a push request if they may date from before this node's
// removal. It returns the entries that remain to be pushed, which are all or none.
func (x *exchange) offerIfRemoved(entries []pushEntry) ([]pushEntry, error) {
	// By the joint phase, a pending owner has offered all its old objects.
	if x.role == roleOwner || x.layout.Phase() == ring.Joint {
		return entries, nil
	}
	removal, err := x.loadRemoval()
	if err != nil || removal == nil {
		return entries, err
	}

	objects := make([]message.Object, len(entries))
	for i, entry := range entries {
		objects[i] = message.Object{Key: entry.key, Data: entry.object}
		x.progress.Bytes += int64(objectSize(entry.key, entry.object))
	}
	results, err := x.offer(x.ctx, x.layout, removal, x.peer, objects)
	if err != nil {
		return nil, err
	}
	for i, entry := range entries {
		x.applyOfferResult(entry, results[i])
		x.finishPending(entry.groupIndex)
	}
	return nil, nil
}

func (x *exchange) applyOfferResult(entry pushEntry, result offerResult) {
	if result.failure != "" {
		x.failGroup(entry.groupIndex, "merge on %s: %s", x.config.NodeName(x.peer), result.failure)
		return
	}
	if !result.declined {
		x.progress.Sent++
		return
	}
	x.handleCollectedByPeer(entry)
	if x.role == rolePendingOwner {
		// The owners' versions were already merged into the object that is now removed.
		x.failGroup(entry.groupIndex, "objects from before this node's removal must be fetched again")
	}
}

// handleOffer serves an offerRequest.
func (r *Repairer) handleOffer(ctx context.Context, _ ring.NodeID, layout *ring.Layout, request offerRequest) (offerResponse, error) {
	return r.mergeOffered(ctx, layout, request.objects)
}

// mergeOffered merges the objects that are safe to merge, and waits until they are on disk.
func (r *Repairer) mergeOffered(ctx context.Context, layout *ring.Layout, objects []message.Object) (offerResponse, error) {
	postponed := r.recovery.groupsThatPostponeOffers(layout)
	results := make(offerResponse, len(objects))
	task := r.config.Throttle.Begin(pacing.Rebalancing)
	for i, object := range objects {
		if err := task.YieldForWrite(ctx, 1, len(object.Data)); err != nil {
			return nil, err
		}
		group := r.groupOf(layout, object.Key)
		switch {
		case !isOwnerOrPending(layout, group, r.self):
			results[i].failure = fmt.Sprintf("this node does not own partition %d (n=%d)", group.Partition, group.N)
		case postponed[group]:
			results[i].failure = "this node must first sync with the other owners"
		default:
			results[i] = r.mergeIfSafe(object)
		}
	}
	return results, r.fsync(ctx)
}

func (r *Repairer) mergeIfSafe(object message.Object) offerResult {
	err := r.config.Store.MergeIfSafe(object.Key, object.Data)
	var unsafeMerge *storage.UnsafeMergeError
	switch {
	case err == nil:
		return offerResult{}
	case errors.As(err, &unsafeMerge):
		return offerResult{declined: true, unresolved: unsafeMerge.Unresolved}
	case message.IsCollected(err): // the bucket was dropped
		return offerResult{declined: true}
	}
	return offerResult{failure: err.Error()}
}
