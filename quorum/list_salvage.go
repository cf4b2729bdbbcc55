package quorum

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// salvageSource lists what is left of a bucket or a key group after its quorums are lost. It merges
// the objects of all live replicas, including those that have lost data, and changes none of them.
type salvageSource struct {
	*pager
	scanner partitionScanner
	span    replica.Span // of the key group; empty for a whole bucket

	objects map[replica.Position][][]byte // the encoded objects of the last scan, one per replica
	missing map[int]bool                  // the partitions for which no intact replica has responded

	// survivors holds, on a fenced node, the owners that have moved on with the forced failover. They
	// are alive, but their data is no longer that of this ring.
	survivors map[ring.NodeID]bool
}

func newSalvageSource(p *pager, settings *request.Bucket) *salvageSource {
	s := &salvageSource{pager: p, scanner: newPartitionScanner(p), missing: map[int]bool{}, survivors: map[ring.NodeID]bool{}}
	if settings.IsPrefixInOneGroup(p.options.Prefix) {
		s.span = groupSpan(&p.options)
	}
	return s
}

func (s *salvageSource) isKeyGroup() bool { return s.span != replica.Span{} }

func (s *salvageSource) isAlive(id ring.NodeID) bool {
	return id == s.c.self || s.c.config.Membership.Alive(id) && !s.survivors[id]
}

// scan implements entrySource. It fails if a live replica does, because skipping that replica would
// silently omit the writes that only it has.
func (s *salvageSource) scan(ctx context.Context) (scanResult, *request.Error) {
	layout := s.c.config.Membership.Layout()
	settings, e := s.c.config.Buckets.SettingsForRequest(layout, s.bucket)
	if e != nil {
		return scanResult{}, e
	}
	plan := s.assignToLiveOwners(layout, settings.N)
	req := s.newScanRequest()
	req.Page = &replica.PageQuery{Span: s.span, WithDigests: true, WithObjects: true, Salvage: true}
	// The first object of a response may have any size, and cannot be left to a later read. So the
	// scan reserves at least two of the largest.
	reserved := max(s.page.Size+len(plan.partitions)*replica.MaxScanBytes, 2*maxListBytes)
	if e := s.reserve(ctx, int64(reserved)); e != nil {
		return scanResult{}, e
	}
	scans := s.scanner.sendAll(ctx, plan, req)
	foundSurvivors := s.recordSurvivors(scans)
	if foundSurvivors {
		return s.scan(ctx)
	}

	s.objects = map[replica.Position][][]byte{}
	size := s.page.Size
	for _, scan := range scans {
		if scan.err != nil {
			member, _ := layout.Member(scan.node)
			detail := fmt.Sprintf("%s is considered alive, but did not return its keys (%v): try again, or stop that node to salvage without it", member.Name, scan.err)
			return scanResult{}, &request.Error{Code: api.CodeQuorumUnavailable, Detail: detail, Replicas: failedScans(layout, scans), Err: scan.err}
		}
		for _, entry := range scan.response.Entries {
			if len(entry.Object) > 0 { // otherwise it was garbage collected during the scan
				s.objects[entry.Position] = append(s.objects[entry.Position], entry.Object)
				size += len(entry.Object)
			}
		}
	}
	s.keptBytes = int64(size)
	if e := s.reserve(ctx, s.keptBytes); e != nil {
		return scanResult{}, e
	}
	s.recordMissing(plan, scans, settings.N)

	result := newScanResult(plan, scans)
	if s.isKeyGroup() {
		result.partitionsLeft = 0
	}
	return result, nil
}

// recordSurvivors records the nodes that have refused the ring of this fenced node, and reports whether
// there were any.
func (s *salvageSource) recordSurvivors(scans []nodeScan) (found bool) {
	if s.c.checkInService() == nil {
		return false
	}
	for _, scan := range scans {
		if scan.node != s.c.self && message.OutcomeOf(scan.err) == health.Stale {
			s.survivors[scan.node] = true
			found = true
		}
	}
	return found
}

// assignToLiveOwners assigns the next partitions to all their live owners and pending owners.
func (s *salvageSource) assignToLiveOwners(layout *ring.Layout, n int) *scanPlan {
	plan := &scanPlan{layout: layout, partitions: map[ring.NodeID][]int{}, replicasAsked: map[int]int{}}
	for partition := s.position.Partition; partition < layout.Partitions(); partition++ {
		for _, id := range layout.AllOwners(partition, n) {
			if s.isAlive(id) {
				plan.partitions[id] = append(plan.partitions[id], partition)
				plan.replicasAsked[partition]++
			}
		}
		plan.end = partition + 1
		if s.isKeyGroup() || len(plan.partitions) > maxExtendedScanNodes {
			break
		}
	}
	return plan
}

// recordMissing records the partitions of a plan whose owners are all dead or have lost data. A pending
// owner does not count, because it may not have received everything.
func (s *salvageSource) recordMissing(plan *scanPlan, scans []nodeScan, n int) {
	for partition := s.position.Partition; partition < plan.end; partition++ {
		owners := plan.layout.Owners(partition, n)
		isIntactOwner := func(scan nodeScan) bool {
			_, asked := slices.BinarySearch(plan.partitions[scan.node], partition)
			_, abstained := slices.BinarySearch(scan.response.Abstained, partition)
			return asked && !abstained && slices.Contains(owners, scan.node)
		}
		if !slices.ContainsFunc(scans, isIntactOwner) {
			s.missing[partition] = true
		}
	}
}

// resolve implements entrySource. It takes one candidate at a time, because few need further requests.
func (s *salvageSource) resolve(ctx context.Context, candidates []listCandidate) (int, *request.Error) {
	candidate := &candidates[0]
	objects := s.objects[candidate.Position]
	if !candidate.unanimous {
		tombstones, e := s.readTombstones(ctx, candidate.Name)
		if e != nil {
			return 0, e
		}
		objects = append(objects, tombstones...)
	}

	var merged vclock.Object
	for _, encoded := range objects {
		object, err := vclock.DecodeObject(encoded)
		if err != nil {
			return 0, &request.Error{Code: api.CodeInternal, Detail: "cannot decode a replica of the key " + redact.Key(candidate.Name), Err: err}
		}
		merged = vclock.MergeObjects(merged, object)
	}
	if s.c.config.Buckets.Get(s.bucket).LWW {
		merged = merged.KeepNewestSibling()
	}

	// There is no leader that could delete an expired register.
	visible := s.c.VisibleObject(merged)
	if visible.CountValues() > 0 && !version.IsExpiredRegister(visible, s.c.config.Now()) {
		s.appendKey(candidate.Name, visible)
	}
	return 1, nil
}

// readTombstones reads a key from its live replicas, because a scan omits those that have deleted it.
// It skips a replica that refuses, as one that has lost data does: in doubt, a salvage keeps the key.
func (s *salvageSource) readTombstones(ctx context.Context, name string) (objects [][]byte, e *request.Error) {
	t, e := s.c.locateReplicas(ring.NewKey(s.bucket, name))
	if e != nil {
		return nil, e
	}
	for i, id := range t.replicas {
		if !s.isAlive(id) {
			continue
		}
		reply := s.c.readReplica(ctx, &t, i, message.ReadMode{})
		if ctx.Err() != nil {
			return nil, s.scanner.timeoutError(t.layout, []nodeScan{{node: id, err: reply.err}}, ctx.Err())
		}
		if reply.err == nil && len(reply.Object) > 0 {
			objects = append(objects, reply.Object)
		}
	}
	return objects, nil
}

// keyCount implements entrySource.
func (s *salvageSource) keyCount() int { return len(s.page.Keys) }

// finish implements entrySource. It reports the missing partitions that the page has reached.
func (s *salvageSource) finish() {
	for _, partition := range slices.Sorted(maps.Keys(s.missing)) {
		if partition <= s.position.Partition {
			s.page.MissingPartitions = append(s.page.MissingPartitions, partition)
		}
	}
}
