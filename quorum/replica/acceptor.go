package replica

import (
	"cmp"
	"context"

	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// This file is the Paxos acceptor for linearizable keys. Prepare is phase 1. Phase 2 is an ordinary
// Write, which the store rejects if it has promised a higher ballot.

// HandlePrepare serves an encoded PrepareRequest.
func (r *Replica) HandlePrepare(_ context.Context, _ ring.NodeID, ringVersion uint64, payload []byte) ([]byte, error) {
	req, err := message.Decode(payload, PrepareRequest{})
	if err != nil {
		return nil, message.NewRefusal("prepare: %v", err)
	}
	// The proposer is evidently alive. If this node kept treating it as down, the two would take the
	// leadership from each other in turn.
	r.config.OnPrepare(req.Promise.Leader)

	response, err := r.Prepare(ringVersion, &req)
	if err != nil {
		return nil, err
	}
	return message.Encode(&response, 64+vclock.EncodedSize(response.Object)), nil
}

// Prepare promises a ballot for all registers in the replica group of a key, unless a higher ballot
// was promised before. It returns the promise in effect and, if that is the requested one, the
// stored object of the key, unless the proposer already has it. Of an object that reaches the
// request's limit, it returns only the size.
func (r *Replica) Prepare(ringVersion uint64, req *PrepareRequest) (response PrepareResponse, err error) {
	own, group, err := r.admitRead(ringVersion, req.Key)
	if err != nil {
		return response, err
	}
	if err := cmp.Or(r.store.CheckResponsive(), r.CheckBallot(req.Promise.Ballot)); err != nil {
		return response, err
	}

	response.Promise, err = r.store.Promise(group, req.Promise)
	if err != nil || response.Promise != req.Promise {
		return response, err
	}
	if req.Promise.Leader != r.config.Membership.Self() {
		r.config.OnPromise(group, req.Promise)
	}

	encoded, digest, cached := r.store.TryGet(req.Key, true)
	if !cached || digest != req.KnownDigest {
		response.Size = r.sizeOverLimit(req.Key, req.Limit)
		if response.Size > 0 {
			return response, nil
		}
		encoded, digest, err = r.store.Get(req.Key)
		if err != nil {
			return response, err
		}
	}
	if r.ringChanged(own, ringVersion) {
		// This node may have dropped the key since it admitted the request. Repeating a promise is harmless.
		return r.Prepare(ringVersion, req)
	}
	if req.KnownDigest != 0 && digest == req.KnownDigest {
		response.IsKnown = true
		return response, nil
	}
	if len(encoded) == 0 {
		return response, nil
	}
	response.Object, err = vclock.DecodeObject(encoded)
	return response, err
}

// ErrAbstaining is the error of CheckBallot.
var ErrAbstaining = message.NewRefusal("this replica may have lost its promises, and accepts no ballot until the next ring version")

// CheckCanVote is CheckBallot for the current ballots of a ring. The node reports it as an impairment.
func (r *Replica) CheckCanVote(layout *ring.Layout) error {
	return r.CheckBallot(register.FirstBallot(layout.Version()))
}

// CheckBallot refuses a ballot of a ring version for which this node may have lost its promises.
func (r *Replica) CheckBallot(ballot register.Ballot) error {
	if ballot.RingVersion() < r.config.PromisesFrom() {
		return ErrAbstaining
	}
	return nil
}

// errPromisesLost refuses to vote for a version of a register. Its leader must propose it again.
var errPromisesLost = &message.Refusal{
	Text: "this replica may have lost a promise not to accept this version",
	Kind: health.Stale,
}

// checkStoredBallot refuses to vote for a stored register whose ballot fails CheckBallot. This node
// got that version through repair, not by accepting it. If it promised a higher ballot before the
// loss, the leader of that ballot may still build on the version's predecessor. It also applies
// checkNotWaived.
func (r *Replica) checkStoredBallot(key ring.Key, object []byte) error {
	if len(object) == 0 || !r.mustCheckBallot(key) {
		return nil
	}
	decoded, err := vclock.DecodeObject(object)
	if err != nil {
		return nil // the coordinator reports a corrupt object
	}
	if decoded.IsRegister() && r.CheckBallot(register.BallotOf(decoded)) != nil {
		return errPromisesLost
	}
	return r.checkNotWaived(key, decoded)
}

// mustCheckBallot reports whether a key is a register for which this node has lost or waived a
// promise. A digest is then not enough for checkStoredBallot.
func (r *Replica) mustCheckBallot(key ring.Key) bool {
	hasKeptPromises := r.config.PromisesFrom() == 0 && r.store.WaivedBelow(key) == 0
	return !hasKeptPromises && r.config.Buckets.Get(key.Bucket).Linearizable
}

// checkNotWaived refuses to vote for a version of a register that may have been stored despite a
// promise. Its leader must propose it again.
func (r *Replica) checkNotWaived(key ring.Key, object vclock.Object) error {
	if object.IsRegister() && register.BallotOf(object) < r.store.WaivedBelow(key) {
		return &message.Refusal{Text: "this replica has promised not to vote for this version", Kind: health.Stale}
	}
	return nil
}

// checkNotSuperseded refuses to acknowledge a version of a register if the store holds a version
// with another ballot instead, whose leader may not have seen this one.
func (r *Replica) checkNotSuperseded(key ring.Key, proposed vclock.Object) error {
	encoded, _, err := r.store.Get(key)
	if err != nil {
		return err
	}
	stored, err := vclock.DecodeObject(encoded)
	if err != nil {
		return err
	}
	if register.BallotOf(stored) != register.BallotOf(proposed) {
		return &message.Refusal{Text: "another owner has changed the key since", Kind: health.Stale}
	}
	return nil
}
