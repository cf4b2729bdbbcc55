package quorum

import (
	"context"
	"errors"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// stepDown leaves the write to another leader. If a proposal was already sent, it reads the
// register through that leader to learn whether the proposal was chosen. Taking the leadership back
// for that would preempt the other leader's writes, which would then do the same.
func (p *proposer) stepDown(ctx context.Context) (WriteResult, *request.Error) {
	notWritten := request.Reject(api.CodeQuorumUnavailable, "another owner has become the leader of this key: nothing was written")
	notWritten.Retry = request.RetryOnLeader
	if len(p.proposals.Sent) == 0 {
		return WriteResult{}, notWritten
	}

	chosen, receipt, e := p.c.linearizable.findChosen(ctx, p.key, p.proposals)
	switch {
	case e != nil:
		return WriteResult{}, e
	case chosen == nil:
		return WriteResult{}, notWritten
	}
	return p.clientResult(chosen, receipt)
}

// findChosen reads a register through its leader, and returns the proposal that it includes, or nil if
// it never will.
func (l *Linearizable) findChosen(ctx context.Context, key ring.Key, proposals *version.Proposals) (*register.Result, api.Receipt, *request.Error) {
	current, e := l.readThroughLeader(ctx, key, time.Time{})
	if e != nil {
		return nil, api.Receipt{}, version.OutcomeUnknownError()
	}
	chosen, certain := proposals.FindChosen(current.Object)
	if chosen != nil {
		receipt := current.Receipt
		receipt.Acked = receipt.Replied
		receipt.Durable = receipt.Replied
		receipt.Replied = 0
		return chosen, receipt, nil
	}
	// Only a version with a higher ballot rules out that the proposal is still chosen later.
	if certain && register.BallotOf(current.Object) > proposals.LastBallot {
		return nil, api.Receipt{}, nil
	}
	return nil, api.Receipt{}, version.OutcomeUnknownError()
}

// clientResult returns the response to the client, once a majority, or all of it but the forwarder, has accepted
// the proposal with the given result. That includes rejections such as a failed precondition.
func (p *proposer) clientResult(chosen *register.Result, receipt api.Receipt) (WriteResult, *request.Error) {
	var rejection *request.Error
	if errors.As(chosen.Err, &rejection) {
		rejection.Outcome = api.NotApplied
		return WriteResult{}, rejection
	}
	revision := vclock.RevisionContext(chosen.Revision)
	if chosen.ConditionFailed {
		return WriteResult{}, p.preconditionError(!chosen.Version.Tombstone, revision)
	}

	result := WriteResult{Context: revision, Expiry: chosen.Expiry, Replayed: chosen.Replayed, Receipt: receipt}
	switch {
	case p.options.register.barrier:
		// Return the whole object, because stepDown needs the register's metadata too.
		object, err := vclock.DecodeObject(p.object)
		if err != nil {
			return WriteResult{}, &request.Error{Code: api.CodeInternal, Outcome: api.Unknown, Err: err, Detail: "the register cannot be decoded"}
		}
		result.Object = object
	case p.options.ReturnValue && chosen.Version != nil:
		result.Object = register.Canonical(vclock.Object{Siblings: []vclock.Sibling{*chosen.Version}})
	case p.options.ReturnValue:
		result.ResultExpired = !p.version.Value.Delete
	}
	return result, nil
}

// preconditionError returns the error for a failed If-Match or If-None-Match.
func (p *proposer) preconditionError(exists bool, revision vclock.Context) *request.Error {
	if !exists && p.version.Value.RestoresIfMissing() {
		return request.Reject(api.CodePreconditionFailed, "the key was deleted after it was read: nothing was written")
	}
	if !exists {
		return request.Reject(api.CodePreconditionFailed, "the key does not exist: nothing was written")
	}
	e := request.Reject(api.CodePreconditionFailed, "the key has changed since that revision: nothing was written")
	if p.options.EmptyContext {
		e.Detail = "the key exists: nothing was written"
	}
	e.Context = &revision
	return e
}
