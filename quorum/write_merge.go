package quorum

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// forgetCountersAfter is the number of removed counters in a document from which a write asks
	// every owner whether they can be dropped.
	forgetCountersAfter = 16

	// With awaitOwnersAfter or more removed counters, every write asks the owners in all regions, and
	// waits distantOwnerTimeout longer for them.
	awaitOwnersAfter    = 100_000
	distantOwnerTimeout = time.Second

	// A write to an expired document asks all regions whether its hidden contents can be removed, once
	// it has expired this often, or has expired repeatedly and takes this many bytes.
	confirmExpiryAfter = 16
	confirmExpiryBytes = 1 << 20

	// everyOwnerTimeout is how long an everyOwnerRead waits for the owners beyond
	// its quorum.
	everyOwnerTimeout = 100 * time.Millisecond
)

// mergeProtocol is the write for buckets of JSON documents that merge automatically.
//
// The effect of a write depends on the current document: whether it has expired, which fields a PUT
// replaces, whether a field is a number. So a write reads from a quorum first, and never decides
// based on one stale replica.
type mergeProtocol struct{ leaderless }

func (mergeProtocol) check(value request.Value, options WriteOptions) *request.Error {
	if value.Patch {
		options.MustExist = false // the one condition that is allowed here
	}
	return cmp.Or(rejectSiblings(&value), rejectLinearizableOptions(&options))
}

func (mergeProtocol) coordinate(ctx context.Context, w *write) (WriteResult, *request.Error) {
	base, e := w.readBase(ctx)
	if e != nil {
		e.Outcome = api.NotApplied
		e.Detail = "nothing was written, because the document could not be read first: " + e.Detail
		return WriteResult{}, e
	}
	w.version.Base = base

	ack, e := w.updateAndReplicate(ctx, &w.firstRound, w.createVersion)
	if e != nil {
		return WriteResult{}, e
	}
	return w.finish(ctx, ack)
}

// mustShareMergedDocument reports whether a write that has met a concurrent one needs shareMergedDocument. Without
// a majority of owners, a quorum read may miss the write anyway.
func (w *write) mustShareMergedDocument(receipt *api.Receipt) bool {
	t := w.target
	hasMajority := t.need.Owners.Need >= t.countedOwners().Majority() && receipt.Fallbacks == 0 && w.role != roleFallback
	return t.bucket.Merge && t.bucket.Index != "" && hasMajority
}

// shareMergedDocument is the second round of a write to an indexed document. A replica indexes the total of a
// counter as far as it knows the additions, so a search needs a quorum in which each replica has all of them.
// The repair of a quorum read ensures that. It includes hadMore, the replicas that have reported
// concurrent versions. See docs/design/search.md.
func (w *write) shareMergedDocument(ctx context.Context, hadMore tally.Set) *request.Error {
	defer w.releaseReplaced() // a batch calls this without Coordinator.coordinate
	options := w.target.readBeforeWriteOptions(&w.options)
	options.Sloppy = No
	for i := range hadMore.All() {
		options.Include = append(options.Include, w.target.replicas[i])
	}

	_, e := w.read(ctx, options)
	if e != nil {
		e.Outcome = api.Unknown
		e.Retry = request.NoRetry
		e.Detail = "the write was applied, but index queries may not see it together with a concurrent one yet: " + e.Detail
	}
	return e
}

// baseReadOptions returns the options of the read that precedes a write in a merge bucket.
func baseReadOptions(t *target, value *request.Value, options *WriteOptions) ReadOptions {
	read := t.readBeforeWriteOptions(options)
	if !value.RestoresConditionally() { // the versions in its context may be garbage collected by now
		read.Session = options.Context
	}
	read.purpose = baseRead
	if options.MustExist {
		read.purpose = existingBaseRead
	}
	return read
}

// readBase reads the document that the write will change. In two cases it reads again, from all
// owners:
//
//   - The document seems to have expired. Deciding that needs a strict quorum, so the read must
//     succeed.
//   - It has removed counters to drop. That can wait, so the read may fail.
func (w *write) readBase(ctx context.Context) (version.ReadBase, *request.Error) {
	if e := w.reserveReplaced(ctx); e != nil {
		return version.ReadBase{}, e
	}
	options := baseReadOptions(w.target, &w.version.Value, &w.options)
	current, e := w.read(ctx, options)
	if e != nil {
		return version.ReadBase{}, e
	}

	// The read may have shown that this node's time is behind.
	w.c.config.Clocks.Await(ctx)
	w.version.Doubt = w.c.doubt(w.target.need.Owners.Need)

	options.R = w.target.majorityLevel(&w.options)
	options.Sloppy = No
	options.purpose = everyOwnerRead
	if !w.version.ReplacesDocument() && w.c.isExpiredByAnyClock(current) {
		return w.readExpiredDocument(ctx, options, current.Object)
	}
	if w.c.shouldPruneRemovedCounters(w.target, &w.options, current.Object) {
		if version.LargestRemovedCounterCount(current.Object) >= awaitOwnersAfter {
			options.R = request.EachQuorum
			options.extraWait = distantOwnerTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, 2*everyOwnerTimeout+options.extraWait)
		defer cancel()
		if fromAll, e := w.read(ctx, options); e == nil {
			return w.c.newDocumentBase(w.key, fromAll), nil
		}
	}
	return w.c.newDocumentBase(w.key, current), nil
}

// readExpiredDocument reads a document that seems to have expired again, with the options of a strict
// quorum. It tries all primary regions first if hidden contents have piled up in the document.
func (w *write) readExpiredDocument(ctx context.Context, options ReadOptions, seen vclock.Object) (version.ReadBase, *request.Error) {
	if hasManyExpiredContents(seen) {
		each := options
		each.R = request.EachQuorum
		ctx, cancel := withHalfDeadline(ctx)
		defer cancel()
		if base, e := w.readStrictBase(ctx, each); e == nil {
			return base, nil
		}
		// A region is unreachable, so the contents stay hidden.
	}
	return w.readStrictBase(ctx, options)
}

// readStrictBase reads the document with options that ask at least a strict majority of one region.
func (w *write) readStrictBase(ctx context.Context, options ReadOptions) (version.ReadBase, *request.Error) {
	current, e := w.read(ctx, options)
	if e != nil {
		return version.ReadBase{}, e
	}
	// A replica that has just started reports its own clock, and two replicas have no majority.
	if lower, upper := current.medianTimes(); upper > lower+replicaClockTolerance && !w.version.Value.Delete {
		if e := (version.Doubt{Earliest: lower, Latest: upper}).Check(current.Object); e != nil {
			return version.ReadBase{}, e
		}
	}
	base := w.c.newDocumentBase(w.key, current)
	base.FromEachRegion = options.R == request.EachQuorum || hasOnePrimaryRegion(w.target.layout)
	return base, nil
}

// hasOnePrimaryRegion reports whether only one region accepts writes, also after a pending ring change.
func hasOnePrimaryRegion(layout *ring.Layout) bool {
	regions := slices.Concat(layout.Regions(), layout.PendingRegions())
	first := regions[0].Name // read replicas come last
	return !slices.ContainsFunc(regions, func(r ring.Region) bool { return !r.ReadReplica && r.Name != first })
}

// hasManyExpiredContents reports whether a document has reached confirmExpiryAfter or confirmExpiryBytes.
func hasManyExpiredContents(object vclock.Object) bool {
	release := document.Reserve(object.Siblings)
	defer release()
	doc, err := document.JoinAll(object.Siblings)
	if err != nil || doc.ExpiredAt() == 0 {
		return false // the write reports a document that cannot be decoded
	}
	return doc.CountExpirations() >= confirmExpiryAfter || vclock.EncodedSize(object) >= confirmExpiryBytes
}

// newDocumentBase converts the result of readBase for package version.
func (c *Coordinator) newDocumentBase(key ring.Key, current ReadResult) version.ReadBase {
	base := version.ReadBase{Object: current.Object, StableTimestamp: c.store.StableTimestamp(key), OwnerClocks: current.ownerClocks}
	if len(current.times) > 0 {
		base.Now, _ = current.medianTimes()
	}
	return base
}

// isExpiredByAnyClock reports whether a version of a document has expired by the clock of this node
// or of a replica that was read.
func (c *Coordinator) isExpiredByAnyClock(current ReadResult) bool {
	now := max(version.Nanos(c.config.Now()), current.latestTime)
	return slices.ContainsFunc(current.Object.Siblings, func(s vclock.Sibling) bool { return s.Expired(now) && !s.IsDelete() })
}

// shouldPruneRemovedCounters reports whether a document has many removed counters, and all owners are
// likely to respond. A local write does not ask them, because it must not wait for other regions. With
// awaitOwnersAfter or more removed counters, neither condition applies.
func (c *Coordinator) shouldPruneRemovedCounters(t *target, options *WriteOptions, object vclock.Object) bool {
	if !object.IsDocument() || version.LargestRemovedCounterCount(object) < forgetCountersAfter {
		return false
	}
	isOverdue := version.LargestRemovedCounterCount(object) >= awaitOwnersAfter
	return isOverdue || t.majorityLevel(options) != request.LocalQuorum && c.allOwnersResponsive(t)
}

// allOwnersResponsive reports whether the ring is stable, and every owner is expected to respond to
// a read well within everyOwnerTimeout.
func (c *Coordinator) allOwnersResponsive(t *target) bool {
	now := time.Now()
	for _, id := range t.owners() {
		cost := c.health.Of(id).Cost(now, "read")
		isSlow := time.Duration(cost) > everyOwnerTimeout/2 || c.config.LosesLargePackets(id)
		if isSlow || c.checkUsable(t, id, now, replica.ForRead) != nil {
			return false
		}
	}
	return t.layout.Phase() == ring.Stable
}
