package quorum

import (
	"context"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// minVoteWait is the least time for which a forwarder waits for its disk before it asks the other owners.
const minVoteWait = 10 * time.Millisecond

// voteOnProposal votes for the proposal of a response. If that fails, it finds out whether the proposal is chosen
// anyway. Only then is the response valid. Otherwise the caller must send the write again, unless there is an error.
func (f *forwarding) voteOnProposal(ctx context.Context, response *forwardResponse, roundTrip time.Duration) (isChosen bool, _ *request.Error) {
	proposal := response.proposal
	object, err := vclock.DecodeObject(proposal.object)
	if err != nil {
		return false, &request.Error{Code: api.CodeInternal, Outcome: api.Unknown, Err: err, Detail: "the leader's proposal cannot be decoded"}
	}
	result := &response.result
	if f.plan.options.register.barrier {
		result.Object = object
	}

	patience := max(minVoteWait, min(roundTrip, slowLeaderDelay))
	if votes, ok := f.c.collectLastVote(ctx, f.plan.target, proposal, patience); ok {
		result.Receipt.Durable = (votes & f.plan.target.countedOwners()).Count()
		result.Receipt.Acked = max(result.Receipt.Acked, result.Receipt.Durable)
		return true, nil
	}

	f.hasFailedToVote = true
	if proposal.isChange {
		sent := version.Proposals{Sent: []register.Result{{Applied: register.LastChange(object)}}, LastBallot: register.BallotOf(object)}
		chosen, receipt, e := f.c.linearizable.findChosen(ctx, f.plan.target.key, &sent)
		if e == nil || !f.idempotent {
			result.Receipt = receipt
			return chosen != nil, e
		}
	}
	if proposal.isChange || f.plan.options.register.step != nil {
		f.unknownErr = &request.Error{Code: api.CodeQuorumTimeout, Outcome: api.Unknown, Detail: "too few replicas have confirmed the write: the write may still take effect"}
	}
	return false, nil
}

// collectLastVote has this node's replica accept a proposal, and returns the votes once they are a quorum. After a
// failure, or after patience, it also asks the other owners, so that one slow disk delays no write for long.
func (c *Coordinator) collectLastVote(ctx context.Context, t *target, proposal *openProposal, patience time.Duration) (votes tally.Set, ok bool) {
	replies := make(chan writeReply, len(t.replicas))
	deadline, _ := ctx.Deadline()
	votes = proposal.votes
	unasked := t.need.CountedReplicas() &^ votes
	outstanding := 0
	ask := func(replicas tally.Set) {
		for i := range (replicas & unasked).All() {
			write := replicaWrite{index: i, object: proposal.object, sync: true}
			if i == t.self && c.holdsVersion(t, proposal.object) {
				write.object = nil // which waits only if the fsync of the leader's own message is not over yet
			}
			if c.sendWrite(deadlineContext{deadline}, t, write, time.Now(), replies) == nil {
				outstanding++
			}
		}
		unasked &^= replicas
	}

	ask(1 << t.self)
	slow := c.startTimer(patience)
	defer c.stopTimer(slow)
	for t.need.Shortfall(votes) != 0 && outstanding > 0 {
		select {
		case reply := <-replies:
			outstanding--
			switch {
			case reply.err == nil:
				votes |= 1 << reply.index
			case message.OutcomeOf(reply.err) == health.Stale: // there is another leader, or another ring
				return 0, false
			default:
				ask(unasked)
			}
		case <-slow.C:
			ask(unasked)
		case <-ctx.Done():
			return 0, false
		}
	}
	return votes, t.need.Shortfall(votes) == 0
}

// holdsVersion reports whether a quorum read would count this node's replica for an object. It checks only the cache.
func (c *Coordinator) holdsVersion(t *target, object []byte) bool {
	stored, cached, err := c.replica.TryRead(c.self, t.layout.Version(), t.key, true)
	return cached && err == nil && stored.Digest == ring.Digest(object)
}
