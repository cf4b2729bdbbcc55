package quorum

import (
	"cmp"
	"context"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// siblingsProtocol is the write of Dynamo, for buckets that keep concurrent versions as siblings.
//
// A write with a context takes one round. A blind write must replace everything that was
// acknowledged before it began, but does not read first: it replaces what the coordinator has
// stored, and the replicas report whether they had more. Only then does it take a second round.
type siblingsProtocol struct{ leaderless }

func (siblingsProtocol) check(value request.Value, options WriteOptions) *request.Error {
	return cmp.Or(rejectPatch(&value), rejectLinearizableOptions(&options))
}

func (siblingsProtocol) coordinate(ctx context.Context, w *write) (WriteResult, *request.Error) {
	missed, e := w.readFirstIfNeeded(ctx) // only restores and recovering coordinators
	if e != nil {
		e.Outcome = api.NotApplied
		return WriteResult{}, e
	}
	ack, e := w.updateAndReplicate(ctx, &w.firstRound, w.createVersionAfterMerging(missed))
	if e != nil {
		return WriteResult{}, e
	}
	return w.finish(ctx, ack)
}

// lastWriteWinsProtocol differs from siblingsProtocol only in that a key has one version.
type lastWriteWinsProtocol struct{ siblingsProtocol }

func (lastWriteWinsProtocol) check(value request.Value, options WriteOptions) *request.Error {
	return cmp.Or(rejectPatch(&value), rejectSiblings(&value), rejectLinearizableOptions(&options))
}

// readFirstIfNeeded performs the reads that a few writes need before their first round. It returns the
// versions to replace that the local store may lack.
func (w *write) readFirstIfNeeded(ctx context.Context) (vclock.Object, *request.Error) {
	if checksAgainstQuorum(&w.version.Value, &w.options) {
		base, e := w.readBase(ctx)
		if e != nil {
			return vclock.Object{}, e
		}
		w.version.Base = base
	}

	if !w.mustReadFirst() {
		return vclock.Object{}, nil
	}
	if e := w.reserveReplaced(ctx); e != nil {
		return vclock.Object{}, e
	}
	return w.readExisting(ctx)
}

// checksAgainstQuorum reports whether a write conditionally restores a key that had versions when it was read. A
// fast clock may have hidden a value from that read, and the coordinator may have missed one. So the write reads first,
// as in a merge bucket, and the clocks of a majority decide.
func checksAgainstQuorum(value *request.Value, options *WriteOptions) bool {
	return value.RestoresConditionally() && options.Context != nil
}

// mustReadFirst reports whether a blind write cannot rely on a second round to replace all
// versions.
func (w *write) mustReadFirst() bool {
	if !w.version.IsBlind() || w.role == roleFallback {
		return false
	}
	if len(w.version.Value.OlderSiblings()) > 0 {
		return true // a second round would keep only the newest of the restored siblings
	}
	// A recovering coordinator cannot vouch for its own part of the quorum.
	return w.target.need.Owners.Need > 1 && w.c.store.CheckRecovered(w.target.replicaGroup()) != nil
}

// createVersionAfterMerging is createVersion on the merge of the stored object and another one.
func (w *write) createVersionAfterMerging(missed vclock.Object) updateFunc {
	return func(stored vclock.Object, timestampFloor uint64) (vclock.Object, error) {
		if !missed.Empty() {
			stored = vclock.MergeObjects(stored, missed)
		}
		return w.createVersion(stored, timestampFloor)
	}
}

// readExisting reads the versions that a blind write must replace.
func (w *write) readExisting(ctx context.Context) (vclock.Object, *request.Error) {
	found, e := w.read(ctx, w.target.readBeforeWriteOptions(&w.options))
	return found.Object, e
}

// replaceMissedVersions is the second round of a blind write. It replaces the versions that some
// replicas held and the coordinator did not. receipt is that of the first round. Because w replicas
// already hold the write, every error has the outcome api.Unknown.
func (w *write) replaceMissedVersions(ctx context.Context, receipt api.Receipt) (api.Receipt, *request.Error) {
	defer w.releaseReplaced() // a batch calls this without Coordinator.coordinate
	var e *request.Error
	written, err := vclock.DecodeObject(w.object)
	if err != nil {
		e = &request.Error{Code: api.CodeInternal, Err: err}
	} else {
		w.c.retryUnderNewRing(ctx, func() ringConflict {
			e = w.tryReplaceMissedVersions(ctx, written, &receipt)
			return w.target.ringConflictOf(e)
		})
	}
	if e == nil {
		return receipt, nil
	}

	e.Outcome = api.Unknown
	e.Retry = request.NoRetry
	e.Detail = "the write was applied, but may have left older versions beside it: " + e.Detail
	return api.Receipt{}, e
}

// tryReplaceMissedVersions is one attempt of replaceMissedVersions. written is the object of the
// first round. If the attempt has to write, it stores the new receipt in receipt.
func (w *write) tryReplaceMissedVersions(ctx context.Context, written vclock.Object, receipt *api.Receipt) *request.Error {
	if e := w.relocateReplicas(); e != nil {
		return e
	}
	existing, e := w.readExisting(ctx)
	if e != nil {
		return e
	}
	all := vclock.MergeObjects(written, existing)
	remaining, needsNewVersion := w.version.DropOlderVersions(all)
	if !needsNewVersion && len(remaining.Siblings) == len(all.Siblings) {
		return nil // nothing is left to replace
	}

	w.dropsLargeVersion = vclock.EncodedSize(all) >= message.SmallObject
	var ack roundResult
	switch {
	case w.target.selfIsCountedOwner(), w.role == roleFallback && w.target.allowsFallbackCoordinator(w.c.self):
		ack, e = w.updateAndReplicate(ctx, new(fanOut), func(stored vclock.Object, timestampFloor uint64) (vclock.Object, error) {
			return w.version.ReplaceOlderVersions(vclock.MergeObjects(stored, all), timestampFloor)
		})
	case needsNewVersion || w.target.self >= 0:
		return &request.Error{Code: api.CodeQuorumUnavailable, Detail: "the ring changed, and this node no longer coordinates writes of the key"}
	default:
		// This node is no longer a replica. It cannot create a version, but it can still send the
		// owners the object without the older ones.
		ack, e = w.awaitQuorum(ctx, w.resend(ctx, vclock.AppendObject(nil, remaining)))
	}
	if e != nil {
		return e
	}
	*receipt = ack.receipt
	return nil
}
