package quorum

import (
	"fmt"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// This file translates the consistency levels of a request into the quorum that it needs. None of
// its functions modifies the target.

// readQuorums returns the quorum for a read. With replica.ForWrite, it counts the replicas that a write
// at that level counts.
func (t *target) readQuorums(requested request.Level, use replica.Use) (tally.RequiredQuorums, *request.Error) {
	r := t.effectiveLevel(requested, t.bucket.R)
	need := t.quorumsForLevel(r, use)
	return need, t.checkLevel("r", requested, r, need.Owners)
}

// writeQuorums returns the quorum for a write: how many replicas must hold it, and how many on disk.
func (t *target) writeQuorums(options WriteOptions) (tally.RequiredQuorums, *request.Error) {
	if options.W == request.None {
		return t.need, request.Reject(api.CodeInvalidArgument, "w must be at least 1")
	}
	w := t.effectiveLevel(options.W, t.bucket.W)
	need := t.quorumsForLevel(w, replica.ForWrite)
	if e := t.checkLevel("w", options.W, w, need.Owners); e != nil {
		return need, e
	}

	dw := t.effectiveLevel(options.DW, t.bucket.DW)
	need.Owners.NeedDurable = t.durableAcksNeeded(dw, w, need.Owners)
	need.PendingOwners.NeedDurable = t.durableAcksNeeded(dw, w, need.PendingOwners)
	if options.DW == request.Unset { // the bucket's dw is silently lowered to w
		return need, nil
	}
	return need, t.checkDurability(dw, w, need.Owners)
}

// effectiveLevel returns the requested level, or the bucket's if none was requested.
func (t *target) effectiveLevel(requested, bucketLevel request.Level) request.Level {
	switch {
	case requested != request.Unset:
		return requested
	case t.bucket.Linearizable: // its settings may give the majority as a number
		return request.Quorum
	}
	return bucketLevel
}

// quorumsForLevel returns the quorums of the owners and of the pending owners for a level.
//
// The pending owners are not needed while data is being transferred to them, so that no request
// depends on a joining node for that long. Once all members know that the joint phase has begun,
// the pending owners are compared with every owner again, which finds the writes that they missed.
func (t *target) quorumsForLevel(level request.Level, use replica.Use) tally.RequiredQuorums {
	need := tally.RequiredQuorums{Owners: t.quorumOf(level, use, tally.FirstN(t.ownerCount), t.layout.Regions())}
	need.PendingOwners.Replicas = t.pending
	if t.pending != 0 && t.layout.Phase() == ring.Joint {
		pending := t.quorumOf(level, use, t.pending, t.layout.PendingRegions())
		pending.Need = min(pending.Need, pending.Replicas.Count())
		need.PendingOwners = pending
	}
	return need
}

// quorumOf returns which of the given owners count for a level, and how many of them are needed.
// regions are the regions of those owners. With one region, all owners count.
func (t *target) quorumOf(level request.Level, use replica.Use, owners tally.Set, regions []ring.Region) tally.Quorum {
	var quorum tally.Quorum
	switch {
	case len(regions) == 1, level == 1 && use == replica.ForRead:
		quorum.Replicas = owners
	case level == request.LocalQuorum && use == replica.ForRead:
		quorum.Replicas = t.replicasInRegion(owners, ring.ReadRegion(regions, t.region))
	case level.IsRegional():
		quorum.Replicas = t.replicasInRegion(owners, ring.WriteRegion(regions, t.region))
	default:
		return t.quorumOfPrimaryRegions(level, owners, regions)
	}
	quorum.Need = level.RequiredReplicas(quorum.Replicas.Count())
	return quorum
}

// quorumOfPrimaryRegions is quorumOf for the levels that count the owners in all primary regions.
func (t *target) quorumOfPrimaryRegions(level request.Level, owners tally.Set, regions []ring.Region) tally.Quorum {
	var quorum tally.Quorum
	for i, region := range regions {
		if region.ReadReplica {
			break // read replicas come last
		}
		inRegion := t.replicasInRegion(owners, region.Name)
		quorum.Replicas |= inRegion
		if level == request.EachQuorum {
			quorum.Regions[i] = inRegion
			quorum.Need += inRegion.Majority()
		}
	}
	if level != request.EachQuorum {
		quorum.Need = level.RequiredReplicas(quorum.Replicas.Count())
	}
	return quorum
}

// replicasInRegion returns those of the given replicas that are in a region.
func (t *target) replicasInRegion(replicas tally.Set, region string) (subset tally.Set) {
	for i := range replicas.All() {
		if t.layout.RegionOf(t.replicas[i]) == region {
			subset |= 1 << i
		}
	}
	return subset
}

// isMultiRegion reports whether there are several regions, or will be after the ring change.
func (t *target) isMultiRegion() bool {
	return len(t.layout.Regions()) > 1 || len(t.layout.PendingRegions()) > 1
}

// durableAcksNeeded returns how many replicas of a write's quorum must sync it to disk. That is never
// more than the quorum needs.
func (t *target) durableAcksNeeded(dw, w request.Level, quorum tally.Quorum) int {
	if t.isMultiRegion() && syncsEveryRegion(dw, w) {
		return quorum.Need // a smaller count could leave the majority of some region without a sync
	}
	return min(dw.RequiredReplicas(quorum.Replicas.Count()), quorum.Need)
}

// syncsEveryRegion reports whether a write must be on the disks of a majority in each primary
// region.
func syncsEveryRegion(dw, w request.Level) bool {
	switch w {
	case request.EachQuorum:
		return dw == request.Quorum || dw == request.LocalQuorum || dw == request.EachQuorum
	case request.All:
		return dw == request.LocalQuorum || dw == request.EachQuorum
	}
	return false
}

// checkLevel returns an error if a quorum needs more replicas than it has. name is "r", "w" or
// "dw". level is the requested level or, if that is Unset, the bucket's.
func (t *target) checkLevel(name string, requested, level request.Level, quorum tally.Quorum) *request.Error {
	n := quorum.Replicas.Count()
	if quorum.Need <= n {
		return nil
	}

	e := request.Reject(api.CodeInvalidArgument, "%s=%v cannot be met: the key has n=%d replicas", name, level, n)
	e.N = n
	e.Required = quorum.Need
	if requested == request.Unset {
		e.Code = api.CodeQuorumUnavailable
		e.Detail = "the bucket's " + e.Detail
	}
	if n < t.bucket.N {
		where := "the ring"
		if len(t.layout.Regions()) > 1 {
			where = "region " + t.regionNames(quorum.Replicas)
		}
		e.Detail += fmt.Sprintf(", because %s has %d members (the bucket's n is %d)", where, n, t.bucket.N)
	}
	return e
}

// checkDurability returns an error if the replicas that a write waits for cannot meet the requested
// dw. acked is the quorum for w.
func (t *target) checkDurability(dw, w request.Level, acked tally.Quorum) *request.Error {
	synced := tally.Quorum{Replicas: acked.Replicas, Need: dw.RequiredReplicas(acked.Replicas.Count())}
	if dw < 0 && dw != request.None { // a named level determines its own replicas
		synced = t.quorumOf(dw, replica.ForWrite, tally.FirstN(t.ownerCount), t.layout.Regions())
	}
	if e := t.checkLevel("dw", dw, dw, synced); e != nil {
		return e
	}

	var e *request.Error
	sameReplicas := synced.Replicas == acked.Replicas && (synced.Regions[1] == 0 || synced.Regions == acked.Regions)
	switch {
	case synced.Need > acked.Need:
		e = request.Reject(api.CodeInvalidArgument, "dw=%d is more than w=%d: only acknowledged writes can be counted as synced", synced.Need, acked.Need)
	case !sameReplicas && !syncsEveryRegion(dw, w):
		e = request.Reject(api.CodeInvalidArgument, "dw=%v and w=%v count replicas in different regions: give dw the same level as w, or a number", dw, w)
	default:
		return nil
	}
	e.N = acked.Replicas.Count()
	e.Required = acked.Need
	return e
}

// readBeforeWriteOptions returns the options for a read that finds what a write replaces or
// changes. The read asks a majority of the replicas that count for the write, or only w of them if
// that is fewer.
func (t *target) readBeforeWriteOptions(options *WriteOptions) ReadOptions {
	read := ReadOptions{
		R:       t.majorityLevel(options),
		Sloppy:  options.Sloppy,
		region:  t.region,
		purpose: blindWriteRead,
	}
	if w := t.need.Owners.Need; w < t.countedOwners().Majority() {
		read.R = request.Level(w)
	}
	return read
}

// majorityLevel returns the level that reads from a majority of the replicas that count for a
// write.
func (t *target) majorityLevel(options *WriteOptions) request.Level {
	w := t.effectiveLevel(options.W, t.bucket.W)
	switch {
	case len(t.layout.Regions()) == 1:
		return request.Quorum
	case w.IsRegional(), w == 1: // w=one must not wait for more regions than w=local
		return request.LocalQuorum
	case w == request.EachQuorum, w == request.All:
		return request.EachQuorum
	}
	return request.Quorum
}
