package antientropy

import (
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
)

const (
	messageTimeout = 30 * time.Second       // per attempt; a request to a dead node fails much sooner
	maxAttempts    = 3                      // per request
	retryDelay     = 200 * time.Millisecond // multiplied by the number of failed attempts

	// listWindow is the maximum number of leaves plus digests in one lists request.
	listWindow = 2048

	// bytesPerListEntry is about the most that a leaf or a digest adds to a lists request.
	bytesPerListEntry = 32

	// maxNodesRequestBytes limits a nodes request to the hashes of about 8,000 children. See sendNextRequest.
	maxNodesRequestBytes = 64 << 10

	// minTransferBudget is the fewest bytes that a transfer requests at a time, however low the
	// operator's rate limit is.
	minTransferBudget = 4 << 10
)

// callPeer calls a method on the peer of an exchange. Failed requests are retried, which is safe because
// all requests are idempotent.
func callPeer[Request, Response any](x *exchange, method rpc.RingMethod[Request, Response], request Request) (Response, error) {
	var none Response
	if err := x.task.Yield(x.ctx); err != nil {
		return none, err
	}
	defer x.resumeWork()

	for attempt := 1; ; attempt++ {
		if err := x.checkRingVersion(); err != nil {
			return none, fmt.Errorf("the ring changed during the exchange: %w", err)
		}

		response, size, err := method.CallWithSize(x.ctx, x.config.RPC, x.peer, x.layout, request)
		x.progress.Bytes += int64(size)
		if err == nil {
			return response, nil
		}

		isPermanent := message.IsRingMismatch(err) || errors.Is(err, message.ErrMalformed)
		if isPermanent || attempt == maxAttempts || !x.config.Membership.Alive(x.peer) {
			return none, fmt.Errorf("%s: %w", method.ID, err)
		}
		if err := pacing.Sleep(x.ctx, retryDelay*time.Duration(attempt)); err != nil {
			return none, err
		}
	}
}

// checkRingVersion returns an error if this node's ring has changed since the exchange began.
func (x *exchange) checkRingVersion() error {
	return message.CheckRingVersion(x.config.Membership.Layout(), x.layout.Version())
}

// resumeWork must be called after waiting for the peer or the rate limit, so that the throttle does not
// count that time as work. The peer throttles its own work.
func (x *exchange) resumeWork() { x.task = x.config.Throttle.Begin(x.priority) }

// choosePriority returns the highest priority of the exchange's groups.
func (x *exchange) choosePriority() pacing.Priority {
	if x.role == roleOwner {
		return pacing.Repair
	}
	priority := pacing.Rebalancing
	for _, group := range x.groups {
		priority = max(priority, syncPriority(x.layout, group.ReplicaGroup, x.self))
	}
	return priority
}

// responseBudget returns how many bytes of objects the peer may return in one lists response.
func (x *exchange) responseBudget() int {
	switch x.role {
	case roleFormerOwner:
		return 0 // a handover is one-way
	case rolePendingOwner:
		return max(x.transfer.rateLimit.BytesAllowedIn(time.Second/8, maxMessageBytes), minTransferBudget)
	}
	return maxMessageBytes
}

// waitForRateLimit blocks a pending owner until the operator's rate limit allows it to receive more
// data. Other roles never wait.
func (x *exchange) waitForRateLimit() error {
	if x.role != rolePendingOwner {
		return nil
	}
	for {
		wait := x.transfer.rateLimit.PauseNeeded()
		if wait == 0 {
			return nil
		}
		if err := pacing.Sleep(x.ctx, wait); err != nil {
			return err
		}
		x.resumeWork()
		if err := x.checkRingVersion(); err != nil {
			return err
		}
	}
}

// chargeReceived counts an object that a pending owner has received against the rate limit.
func (x *exchange) chargeReceived(object message.Object) {
	if x.role != rolePendingOwner {
		return
	}
	size := objectSize(object.Key, object.Data)
	x.transfer.rateLimit.RecordTransfer(size)
	x.transfer.progress.addBytes(size)
}
