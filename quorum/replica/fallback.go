package replica

import (
	"fmt"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// ServeFallback serves a request to this node as a fallback replica in a sloppy quorum. It either
// stores an object as a hint for an owner that is down, or returns the hints or the leftover that it
// holds for a key. It does not sync: if req.Sync is set, the caller must do that before it responds.
func (r *Replica) ServeFallback(ringVersion uint64, req *FallbackRequest) (FallbackResponse, error) {
	own, err := r.CompatibleLayout(ringVersion)
	if err != nil {
		return FallbackResponse{}, err
	}
	n, err := r.CheckPlacement(own, ringVersion, req.Key)
	if err != nil {
		return FallbackResponse{}, err
	}
	if err := r.store.Healthy(); err != nil {
		return FallbackResponse{}, message.NewRefusal("the store of this node has failed: %v", err)
	}

	response := FallbackResponse{RingVersion: own.Version()}
	if req.Owner != "" {
		if err := r.storeHint(own, ringVersion, n, req); err != nil {
			return FallbackResponse{}, err
		}
		// A blind write must also replace the versions that no owner has received yet.
		_, digest, err := r.store.MergedHintedObject(req.Key)
		response.More = digest != ring.Digest(req.Object)
		return response, err
	}
	read := r.store.MergedHintedObject
	size := r.store.HintedSize(req.Key)
	if req.Leftover {
		read = r.store.Get
		size = r.store.ReadSize(req.Key)
	}
	if req.Limit > 0 && size >= req.Limit {
		response.Size = size
		return response, nil
	}
	response.Object, response.Digest, err = read(req.Key)
	if err != nil {
		return FallbackResponse{}, fmt.Errorf("read hints or leftover: %w", err)
	}
	return response, nil
}

// storeHint checks and stores a write for an owner that is down. It need not enter the write gate: a
// hint promises only eventual delivery, and goes to whichever nodes hold the key by then.
func (r *Replica) storeHint(own *ring.Layout, ringVersion uint64, n int, req *FallbackRequest) error {
	if err := r.checkInService(); err != nil {
		return err
	}
	partition := own.Partition(req.Key.Token)
	if !own.OwnsOrWillOwn(req.Owner, partition, n) {
		return NotOwnerError(own, ringVersion, "fallback replica: %s does not own partition %d (n=%d): bucket settings may still be propagating", req.Owner, partition, n)
	}
	if own.Owns(r.config.Membership.Self(), partition, n) { // it would count twice in the quorum
		return NotOwnerError(own, ringVersion, "fallback replica: this node owns partition %d itself (n=%d): bucket settings may still be propagating", partition, n)
	}
	if _, err := decodeObject(req.Object); err != nil {
		return err
	}
	if err := r.store.CheckSpace(false); err != nil {
		return err
	}
	if err := r.checkBacklog(len(req.Object)); err != nil {
		return err
	}

	if err := r.store.AddHint(req.Owner, req.Key, req.Object); err != nil {
		return fmt.Errorf("store hint: %w", r.store.ExplainFailure(err))
	}
	return nil
}
