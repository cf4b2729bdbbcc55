package quorum

import (
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// This file builds the receipts and the quorum errors of reads and writes. Their counts include the
// owners, and fallback replicas in place of owners. They exclude the pending owners, although an
// operation also needs a quorum of those during a ring change.

// The roles of nodes in receipts.
const (
	receiptOwner    = "owner"
	receiptPending  = "pending"
	receiptFallback = "standin"
)

// millis converts a duration to milliseconds, with a resolution of one microsecond.
func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// nodeReceipt returns a receipt that describes a node as an owner.
func (t *target) nodeReceipt(id ring.NodeID) api.ReplicaReceipt {
	r := api.ReplicaReceipt{Replica: api.Replica{Node: string(id), Role: receiptOwner}}
	if member, ok := t.layout.Member(id); ok {
		r.Node = member.Name
		r.Region = member.Region
		r.Zone = member.Zone
	}
	return r
}

// replicaReceipt returns a receipt that describes the replica with the given index.
func (t *target) replicaReceipt(i int) api.ReplicaReceipt {
	r := t.nodeReceipt(t.replicas[i])
	if i >= t.ownerCount {
		r.Role = receiptPending
	}
	return r
}

// unusableReceipts lists the replicas for which check returns an error.
func (t *target) unusableReceipts(check func(id ring.NodeID) error) (receipts []api.ReplicaReceipt) {
	for i, id := range t.replicas {
		if err := check(id); err != nil {
			r := t.replicaReceipt(i)
			r.Error = err.Error()
			receipts = append(receipts, r)
		}
	}
	return receipts
}

// replicaReceipts lists the result of each replica that was asked, followed by that of its
// fallback, if any. With forError, it omits the replicas that succeeded, and explains why others
// were not asked.
func (c *Coordinator) replicaReceipts(t *target, results []replicaResult, succeeded, synced tally.Set, forError bool) []api.ReplicaReceipt {
	now := time.Now()
	receipts := make([]api.ReplicaReceipt, 0, len(results))
	for i := range results {
		result := &results[i]
		r := t.replicaReceipt(i)
		if result.fallback != "" {
			r.Error = result.ownerErr.Error()
			receipts = append(receipts, r)
			r = t.nodeReceipt(result.fallback)
			r.Role = receiptFallback
		}
		r.OK = succeeded.Has(i)
		r.Durable = synced.Has(i)
		r.MS = millis(result.took)

		asked := !result.sentAt.IsZero()
		switch {
		case forError && r.OK, !forError && !asked:
			continue
		case r.OK:
		case result.err != nil:
			r.Error = result.err.Error()
		case asked:
			// It is not necessarily slow, because a request ends as soon as its outcome is certain.
			r.Error = "no response yet when the request ended"
			r.MS = millis(now.Sub(result.sentAt))
		case i < t.ownerCount && !t.countedOwners().Has(i): // an owner in a region that does not count
			continue
		default:
			r.Error = "not asked"
			if err := c.checkUsable(t, t.replicas[i], now, replica.ForRead); err != nil {
				r.Error = err.Error()
			}
		}
		receipts = append(receipts, r)
	}
	return receipts
}

// newReceipt returns a receipt with the fields that reads and writes share.
func (c *Coordinator) newReceipt(t *target) api.Receipt {
	return api.Receipt{
		N:           t.countedOwners().Count(),
		Required:    t.need.Owners.Need,
		Ring:        t.layout.Version(),
		Coordinator: c.nodeName(t.layout),
		Region:      c.localRegion(t.layout),
	}
}

// receipt returns the receipt of a read.
func (a *readAttempt) receipt() api.Receipt {
	r := a.c.newReceipt(&a.target)
	r.Replied = a.tally.CoveredOwnerCount()
	r.Agreed = a.tally.ReplicasAgree()
	r.Repaired = a.repaired
	r.Lost = a.sessionLost
	r.Fallbacks = (a.tally.ObjectKnown & a.tally.Fallbacks).Count()
	if a.options.FullReceipt {
		r.Replicas = a.c.replicaReceipts(&a.target, a.results, a.tally.ObjectKnown, 0, false)
	}
	return r
}

// newError returns an error with the quorum counts of a read. ctxErr is the error of its context,
// or nil.
func (a *readAttempt) newError(code api.Code, ctxErr error, detail string) *request.Error {
	return &request.Error{
		Code:     code,
		Detail:   detail,
		Err:      ctxErr,
		N:        a.target.countedOwners().Count(),
		Required: a.tally.Owners.Need,
		Acked:    a.tally.CoveredOwnerCount(),
		Replicas: a.c.replicaReceipts(&a.target, a.results, a.tally.ObjectKnown, 0, true),
	}
}

// quorumError returns the error of a read to which too few replicas responded.
func (a *readAttempt) quorumError(ctxErr error) *request.Error {
	code, reason := explainMissingQuorum(a.results, ctxErr)
	short := a.target.shortfall(a.tally.RequiredQuorums, a.tally.ObjectKnown)
	detail := fmt.Sprintf("%d of the %d %s needed responded: %s", short.count(a.tally.ObjectKnown), short.need, short.describeReplicas(), reason)
	return a.newError(code, ctxErr, detail+a.target.unreachableRegionAdvice(short, a.options.replicaUse()))
}

// sessionError returns the error of a read whose replicas are behind the client's session.
func (a *readAttempt) sessionError(ctxErr error) *request.Error {
	return a.newError(api.CodeQuorumTimeout, ctxErr, "no reachable replica has seen everything that the context covers: try again, or read without the context")
}

// receipt returns the receipt of a write. With full, it lists the replicas.
func (f *fanOut) receipt(full bool) api.Receipt {
	r := f.c.newReceipt(f.target)
	r.Acked = (f.tally.Acked & f.target.countedOwners()).Count()
	r.Durable = (f.tally.Durable & f.target.countedOwners()).Count()
	r.Fallbacks = f.tally.Fallbacks.Count()
	if full {
		r.Replicas = f.c.replicaReceipts(f.target, f.results, f.tally.Acked, f.tally.Durable, false)
	}
	return r
}

// quorumError returns the error of a write that too few replicas acknowledged. The local store
// holds the write and nothing rolls it back, so the outcome is unknown.
func (f *fanOut) quorumError(ctxErr error) *request.Error {
	need := f.tally.RequiredQuorums
	if f.tally.Reached(&need.Owners) { // it is the pending owners that lack a quorum
		need.Owners = tally.Quorum{}
	}
	short := f.target.shortfall(need, f.tally.Acked)
	if need.Shortfall(f.tally.Acked) == 0 { // only syncs are missing
		short = f.target.shortfall(need, f.tally.Durable)
	}
	syncsNeeded := min(need.Owners.NeedDurable, short.need)
	if short.pending {
		syncsNeeded = min(need.PendingOwners.NeedDurable, short.need)
	}

	code, reason := explainMissingQuorum(f.results, ctxErr)
	counts := f.receipt(false)
	return &request.Error{
		Code:     code,
		Outcome:  api.Unknown,
		Detail:   fmt.Sprintf("%d of the %d %s needed hold the write, %d of the %d needed on disk: %s; the write may still take effect", short.count(f.tally.Acked), short.need, short.describeReplicas(), short.count(f.tally.Durable), syncsNeeded, reason),
		Err:      ctxErr,
		N:        counts.N,
		Required: counts.Required,
		Acked:    counts.Acked,
		Durable:  counts.Durable,
		Replicas: f.c.replicaReceipts(f.target, f.results, f.tally.Acked, f.tally.Durable, true),
	}
}
