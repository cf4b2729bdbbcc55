package quorum

import (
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
	receiptFallback = "fallback"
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

// failureReceipt returns a receipt that describes a node as an owner that has failed.
func (t *target) failureReceipt(id ring.NodeID, err error) api.ReplicaReceipt {
	r := t.nodeReceipt(id)
	r.Error = failureReason(err)
	return r
}

// unusableReceipts lists the replicas that count for the quorum, and for which check returns an error.
func (t *target) unusableReceipts(check func(id ring.NodeID) error) (receipts []api.ReplicaReceipt) {
	for i := range t.need.CountedReplicas().All() {
		if err := check(t.replicas[i]); err != nil {
			r := t.replicaReceipt(i)
			r.Error = failureReason(err)
			receipts = append(receipts, r)
		}
	}
	return receipts
}

// resultReceipt returns the receipt of the node that was asked for the replica with the given index.
// If that node is a fallback, replaced holds the receipt of the owner.
func (t *target) resultReceipt(i int, result *replicaResult) (r api.ReplicaReceipt, replaced []api.ReplicaReceipt) {
	r = t.replicaReceipt(i)
	if result.fallback != "" {
		r.Error = failureReason(result.ownerErr)
		replaced = []api.ReplicaReceipt{r}
		r = t.nodeReceipt(result.fallback)
		r.Role = receiptFallback
	}
	r.MS = millis(result.took)
	return r, replaced
}

// replicaReceipts lists the result of each replica that was asked, followed by that of its
// fallback, if any.
func (t *target) replicaReceipts(results []replicaResult, succeeded, synced tally.Set) []api.ReplicaReceipt {
	receipts := make([]api.ReplicaReceipt, 0, len(results))
	for i := range results {
		result := &results[i]
		r, replaced := t.resultReceipt(i, result)
		receipts = append(receipts, replaced...)
		r.OK = succeeded.Has(i)
		r.Durable = synced.Has(i)

		switch {
		case result.sentAt.IsZero():
			continue
		case r.OK:
		case result.err != nil:
			r.Error = failureReason(result.err)
		default:
			// It is not necessarily slow, because a request ends as soon as its outcome is certain.
			r.Error = "no response yet when the request ended"
			r.MS = millis(time.Since(result.sentAt))
		}
		receipts = append(receipts, r)
	}
	return receipts
}

// failedReplicas lists the replicas that count for the quorum and have failed, or were unfit to be
// asked. One that has not responded yet has failed only if the request has run out of time, which is
// when ctxErr is not nil.
func (c *Coordinator) failedReplicas(t *target, results []replicaResult, succeeded tally.Set, ctxErr error) (failed []api.ReplicaReceipt) {
	now := time.Now()
	for i := range results {
		if !t.need.CountedReplicas().Has(i) {
			continue
		}
		result := &results[i]
		r, replaced := t.resultReceipt(i, result)
		failed = append(failed, replaced...)

		var err error
		switch {
		case succeeded.Has(i):
		case result.err != nil:
			err = result.err
		case result.sentAt.IsZero():
			err = c.checkUsable(t, t.replicas[i], now, replica.ForRead)
		default:
			err = ctxErr
			r.MS = millis(now.Sub(result.sentAt))
		}
		if err != nil {
			r.Error = failureReason(err)
			failed = append(failed, r)
		}
	}
	return failed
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
	r.Fallbacks = (a.tally.ObjectKnown & a.tally.Fallbacks).Count()
	if a.options.FullReceipt {
		r.Replicas = a.target.replicaReceipts(a.results, a.tally.ObjectKnown, 0)
	}
	return r
}

// newError returns an error with the quorum counts of a read. ctxErr is the error of its context,
// or nil.
func (a *readAttempt) newError(code api.Code, ctxErr error, failed []api.ReplicaReceipt, detail string) *request.Error {
	return &request.Error{
		Code:     code,
		Detail:   detail,
		Err:      ctxErr,
		N:        a.target.countedOwners().Count(),
		Required: a.tally.Owners.Need,
		Acked:    a.tally.CoveredOwnerCount(),
		Replicas: failed,
	}
}

// failedReplicas lists the replicas that have failed a read. One that has returned a digest has not,
// even if no other has returned the object.
func (a *readAttempt) failedReplicas(ctxErr error) []api.ReplicaReceipt {
	responded := a.tally.Asked &^ (a.tally.InFlight() | a.tally.Failed)
	return a.c.failedReplicas(&a.target, a.results, responded|a.tally.ObjectKnown, ctxErr)
}

// quorumError returns the error of a read to which too few replicas responded.
func (a *readAttempt) quorumError(ctxErr error) *request.Error {
	failed := a.failedReplicas(ctxErr)
	short := a.target.shortfall(a.tally.RequiredQuorums, a.tally.ObjectKnown)
	detail := short.explain("the read", failed) + a.target.unreachableRegionAdvice(short, a.options.replicaUse())
	if a.tally.Verdict() == tally.Won {
		detail = "the fallback replicas have no value for the key, and only an owner can tell whether it exists, but " + describeFailures(failed)
	}
	return a.newError(missingQuorumCode(a.results, ctxErr), ctxErr, failed, detail)
}

// sessionError returns the error of a read whose replicas are behind the client's session.
func (a *readAttempt) sessionError(ctxErr error) *request.Error {
	detail := "no reachable replica has seen everything that the context covers"
	failed := a.failedReplicas(ctxErr)
	if len(failed) > 0 {
		detail += ", and " + describeFailures(failed)
	}
	return a.newError(api.CodeQuorumTimeout, ctxErr, failed, detail+": try again, or read without the context")
}

// receipt returns the receipt of a write. With full, it lists the replicas.
func (f *fanOut) receipt(full bool) api.Receipt {
	r := f.c.newReceipt(f.target)
	r.Acked = (f.tally.Acked & f.target.countedOwners()).Count()
	r.Durable = (f.tally.Durable & f.target.countedOwners()).Count()
	r.Fallbacks = f.tally.Fallbacks.Count()
	if full {
		r.Replicas = f.target.replicaReceipts(f.results, f.tally.Acked, f.tally.Durable)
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
	operation := "the write"
	succeeded := f.tally.Acked
	if need.Shortfall(f.tally.Acked) == 0 { // only syncs are missing
		operation = "syncing the write to disk"
		succeeded = f.tally.Durable
		short = f.target.shortfall(need, succeeded)
		syncsNeeded := need.Owners.NeedDurable
		if short.pending {
			syncsNeeded = need.PendingOwners.NeedDurable
		}
		short.need = min(syncsNeeded, short.need)
	}

	failed := f.c.failedReplicas(f.target, f.results, succeeded&^f.tally.Failed, ctxErr)
	counts := f.receipt(false)
	return &request.Error{
		Code:     missingQuorumCode(f.results, ctxErr),
		Outcome:  api.Unknown,
		Detail:   short.explain(operation, failed) + ": the write may still take effect",
		Err:      ctxErr,
		N:        counts.N,
		Required: counts.Required,
		Acked:    counts.Acked,
		Durable:  counts.Durable,
		Replicas: failed,
	}
}
