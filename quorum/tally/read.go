package tally

import (
	"math/bits"

	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// Read collects the responses to one read. As in Cassandra, a replica responds either with its object
// or with only a digest of it. A replica is "covered" once its object is known, from its own response
// or from another replica with the same digest. Only covered replicas count towards the quorum.
//
// Initialize the quorums, and leave the other fields zero.
type Read struct {
	RequiredQuorums
	Asked       Set // replicas that were sent a request
	Failed      Set // asked, and failed
	ObjectKnown Set // asked, and their object is known
	Fallbacks   Set // asked through a fallback replica instead of the owner

	hasDigest Set        // replicas whose digest is known
	hasObject Set        // replicas that have sent their object
	fetching  Set        // replicas that have sent a digest, and were then asked for the object
	responses []response // by replica index; allocated on the first response
}

// response is what one replica has returned.
type response struct {
	digest          uint64
	stableTimestamp uint64        // the replica's stable timestamp at the time of the read; 0 if unknown
	object          vclock.Object // empty if only the digest was returned
}

// Recycled returns an empty tally that has the memory of r, which must not be used again.
func (r *Read) Recycled() Read {
	clear(r.responses)
	return Read{responses: r.responses[:0]}
}

// RecordRequest records that a request was sent to replica i.
func (r *Read) RecordRequest(i int) { r.Asked |= 1 << i }

// WithdrawRequest treats replica i, which must not have responded, as if it had not been asked.
func (r *Read) WithdrawRequest(i int) { r.Asked &^= 1 << i }

// RecordFallbackRequest records that a request was sent to a fallback replica instead of owner i.
// The owner was not asked or has failed, or so has an earlier fallback for it.
func (r *Read) RecordFallbackRequest(i int) {
	r.Asked |= 1 << i
	r.Fallbacks |= 1 << i
	r.Failed &^= 1 << i
}

// RecordObjectRequest records that replica i, whose digest is known, was asked for its object.
func (r *Read) RecordObjectRequest(i int) { r.fetching |= 1 << i }

// RecordDigest records a digest response from replica i, with the replica's stable timestamp. It
// has no effect if the replica has already responded or failed.
func (r *Read) RecordDigest(i int, digest, stableTimestamp uint64) {
	if r.hasDigest.Has(i) || r.Failed.Has(i) {
		return
	}
	r.record(i, response{digest: digest, stableTimestamp: stableTimestamp})
}

// RecordObject records a full response from replica i. For a key that the replica does not have,
// the object is empty and the digest is 0. It has no effect if the replica has already sent an
// object or failed.
func (r *Read) RecordObject(i int, digest uint64, object vclock.Object, stableTimestamp uint64) {
	if r.hasObject.Has(i) || r.Failed.Has(i) {
		return
	}
	r.hasObject |= 1 << i
	r.fetching &^= 1 << i
	r.record(i, response{digest: digest, stableTimestamp: stableTimestamp, object: object})
}

// record stores a response. If an object with its digest is known, all replicas with that digest are
// now covered.
func (r *Read) record(i int, resp response) {
	if i >= len(r.responses) {
		size := max(i+1, bits.Len64(uint64(r.Owners.Replicas|r.PendingOwners.Replicas)))
		r.responses = append(r.responses, make([]response, size-len(r.responses))...)
	}
	r.responses[i] = resp
	r.hasDigest |= 1 << i

	if matching := r.ReplicasWithDigest(resp.digest); matching&r.hasObject != 0 {
		r.ObjectKnown |= matching
	}
}

// RecordFailure records that a request to replica i has failed. The replica no longer counts, even
// if its digest was known, unless it has already sent its object.
func (r *Read) RecordFailure(i int) {
	if r.hasObject.Has(i) {
		return
	}
	r.Failed |= 1 << i
	r.hasDigest &^= 1 << i
	r.fetching &^= 1 << i
	r.ObjectKnown &^= 1 << i
}

// Verdict returns the combined verdict of the current and the pending owners.
func (r *Read) Verdict() Verdict {
	owners := r.verdictOf(&r.Owners, 0)
	pendingOwners := r.verdictOf(&r.PendingOwners, r.Fallbacks)
	fallbackResponded := r.ObjectKnown&r.Fallbacks != 0
	fallbackPossible := r.Fallbacks&^r.Failed != 0
	return jointVerdict(owners, pendingOwners, fallbackResponded, fallbackPossible)
}

// verdictOf returns the verdict for one quorum, counting the excluded replicas as failed.
func (r *Read) verdictOf(q *Quorum, excluded Set) Verdict {
	verdict := q.verdict(q.Need, r.ObjectKnown&^excluded, r.Failed|excluded)
	if verdict != Pending {
		return verdict
	}
	enoughDigests := q.verdict(q.Need, r.hasDigest&^excluded, 0) == Won
	if enoughDigests && r.ReplicasToFetch() != 0 {
		return NeedsFetch
	}
	return Pending
}

// InFlight returns the replicas with a request in flight.
func (r *Read) InFlight() Set {
	awaitingFirstResponse := r.Asked &^ (r.hasDigest | r.Failed)
	return awaitingFirstResponse | r.fetching
}

// RequestShortfall returns the replicas of the quorums that cannot be reached without more
// requests, even if all requests in flight succeed.
func (r *Read) RequestShortfall() Set { return r.shortfall(r.Asked &^ r.Failed) }

// ResponseShortfall returns the replicas of the quorums that have not been reached yet.
func (r *Read) ResponseShortfall() Set { return r.shortfall(r.ObjectKnown) }

// shortfall returns the replicas of the quorums for which have is not enough, with the rules for
// fallback replicas that jointVerdict describes.
func (r *Read) shortfall(have Set) Set {
	owners := r.Owners.Shortfall(have)
	if r.ObjectKnown&r.Fallbacks != 0 {
		return owners
	}
	pendingOwners := r.PendingOwners.Shortfall(have&^r.Fallbacks) &^ r.Fallbacks
	return owners | pendingOwners
}

// ReplicasToFetch returns the replicas to fetch objects from: one for each digest whose object is
// neither known nor being fetched.
func (r *Read) ReplicasToFetch() Set {
	var sources Set
	for i := range (r.hasDigest &^ r.ObjectKnown).All() {
		if r.ReplicasWithDigest(r.responses[i].digest)&(r.fetching|sources) == 0 {
			sources |= 1 << i
		}
	}
	return sources
}

// HeardFromOwner reports whether the object of a current owner is known.
func (r *Read) HeardFromOwner() bool { return r.ObjectKnown&r.Owners.Replicas&^r.Fallbacks != 0 }

// HasResponded reports whether replica i has sent its digest or its object.
func (r *Read) HasResponded(i int) bool { return r.hasDigest.Has(i) }

// HasObject reports whether any replica has sent a full response.
func (r *Read) HasObject() bool { return r.hasObject != 0 }

// CoveredOwnerCount returns the number of covered owners, including those replaced by a fallback
// replica.
func (r *Read) CoveredOwnerCount() int { return (r.ObjectKnown & r.Owners.Replicas).Count() }

// ReplicasWithDigest returns the replicas that have responded with this digest. If it is the digest
// of the merged result, all other covered replicas are stale.
func (r *Read) ReplicasWithDigest(digest uint64) Set {
	var matching Set
	for i := range r.hasDigest.All() {
		if r.responses[i].digest == digest {
			matching |= 1 << i
		}
	}
	return matching
}

// ReplicasAgree reports whether all covered replicas have the same object. Fallback replicas that
// have nothing for the key are ignored.
func (r *Read) ReplicasAgree() bool {
	emptyFallbacks := r.Fallbacks & r.ReplicasWithDigest(0)
	compared := r.ObjectKnown &^ emptyFallbacks
	if compared == 0 {
		return true
	}
	digest := r.responses[compared.first()].digest
	return compared&^r.ReplicasWithDigest(digest) == 0
}

// Merged returns the merge of the covered replicas' objects, without the versions that any of them has
// garbage collected.
//
// Garbage collection can complete while a read is in progress. One replica may then respond with a
// deleted value, and a later one with nothing, not even the tombstone. The delete may have been
// acknowledged before the read began, so the value must not be returned.
func (r *Read) Merged() vclock.Object {
	var merged vclock.Object
	distinct := r.distinctObjects()
	for i := range distinct.All() {
		merged = vclock.MergeObjects(merged, r.responses[i].object)
	}
	if distinct.Count() < 2 || len(merged.Siblings) == 0 {
		return merged
	}

	for i := range r.ObjectKnown.All() {
		// A register's version may have been re-proposed under another dot. A replica that has any
		// version of a register therefore proves nothing by lacking this one.
		if object := r.ObjectOf(i); !object.IsRegister() {
			merged = document.WithoutCollected(merged, object, r.responses[i].stableTimestamp)
		}
	}
	if len(merged.Siblings) == 0 {
		return vclock.Object{} // all versions were garbage collected
	}
	return merged
}

// distinctObjects returns one replica for each distinct object that was received.
func (r *Read) distinctObjects() Set {
	var distinct Set
	for i := range r.hasObject.All() {
		if r.ReplicasWithDigest(r.responses[i].digest)&distinct == 0 {
			distinct |= 1 << i
		}
	}
	return distinct
}

// CoversSession reports whether the read is at least as new as a client's session context. That is
// the case if the merged object covers the session, or if a covered replica's stable timestamp
// proves that it once had those versions, which may since have been deleted and garbage collected.
func (r *Read) CoversSession(merged vclock.Object, session vclock.Context) bool {
	if merged.Clock.Covers(session.Clock) {
		return true
	}
	for i := range r.ObjectKnown.All() {
		if session.Time <= r.responses[i].stableTimestamp {
			return true
		}
	}
	return false
}

// ObjectOf returns the object of replica i, which must be covered.
func (r *Read) ObjectOf(i int) vclock.Object {
	return r.ObjectWithDigest(r.responses[i].digest)
}

// ObjectWithDigest returns the received object with this digest, or the empty object if there is none.
func (r *Read) ObjectWithDigest(digest uint64) vclock.Object {
	sources := r.ReplicasWithDigest(digest) & r.hasObject
	if sources == 0 {
		return vclock.Object{}
	}
	return r.responses[sources.first()].object
}

// Objects returns all received objects, by digest.
func (r *Read) Objects() map[uint64]vclock.Object {
	objects := map[uint64]vclock.Object{}
	for i := range r.hasObject.All() {
		objects[r.responses[i].digest] = r.responses[i].object
	}
	return objects
}
