package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// errIndexBuilding is the reason for excluding a node whose field index is incomplete.
var errIndexBuilding = errors.New("its index is still being built")

// partitionScanner scans an index on a read quorum of each of many partitions, with one request per
// node. If a node fails, it repeats the scan with other replicas in that node's place.
type partitionScanner struct {
	pager *pager

	// asksAll extends each quorum to all available replicas that could be part of one.
	asksAll bool

	// excluded holds the replicas that have failed or abstained, with the reason. They are not asked
	// again for this page.
	excluded map[partitionReplica]error

	// freshness holds the replicas that are known to be catching up. See freshness.go.
	freshness map[partitionReplica]message.Freshness
}

// partitionReplica identifies one node's replica of one partition.
type partitionReplica struct {
	node      ring.NodeID
	partition int
}

// scanWindow selects the partitions of a scan.
type scanWindow struct {
	first int
	end   int // exclusive; may exceed the number of partitions

	// mayEndEarly ends the window before a partition without a quorum, unless that is the first one.
	// Otherwise such a partition fails the scan.
	mayEndEarly bool
}

// maxExtendedScanNodes is the number of nodes up to which a scan is extended beyond its window.
// Asking that many costs less than another round, and a small cluster always scans all partitions
// at once.
const maxExtendedScanNodes = 6

// scanPlan assigns partitions to nodes for one attempt of a scan.
type scanPlan struct {
	layout     *ring.Layout
	now        time.Time
	partitions map[ring.NodeID][]int // ascending
	filtering  map[ring.NodeID][]int // ascending; each partition is with one of its nodes, which applies any filter
	end        int                   // the first partition after those that are assigned

	// replicasAsked holds, by partition, the number of nodes to which it is assigned.
	replicasAsked map[int]int
}

// nodeCountWith returns how many nodes the plan would ask if it included the given replicas.
func (p *scanPlan) nodeCountWith(t *target, replicas tally.Set) int {
	count := len(p.partitions)
	for i := range replicas.All() {
		if len(p.partitions[t.replicas[i]]) == 0 {
			count++
		}
	}
	return count
}

// assignFilter gives a partition to the one of the given replicas that filters the fewest so far.
func (p *scanPlan) assignFilter(t *target, replicas tally.Set) {
	var idlest ring.NodeID
	for i := range replicas.All() {
		if node := t.replicas[i]; idlest == "" || len(p.filtering[node]) < len(p.filtering[idlest]) {
			idlest = node
		}
	}
	p.filtering[idlest] = append(p.filtering[idlest], t.partition)
}

// replicaRanker appends to dst the indexes of those replicas of a partition that can be asked now, best
// first. plan has the assignments of the preceding partitions.
type replicaRanker func(dst []int, t *target, plan *scanPlan) []int

// nodeScan is the outcome of the request to one node.
type nodeScan struct {
	node     ring.NodeID
	response replica.ScanResponse
	err      error
}

func newPartitionScanner(p *pager) partitionScanner {
	return partitionScanner{pager: p, excluded: map[partitionReplica]error{}, freshness: map[partitionReplica]message.Freshness{}}
}

// scan sends a request for the partitions of a window. It retries until all nodes of one
// attempt have responded for all their partitions, or until too few replicas are left.
func (s *partitionScanner) scan(ctx context.Context, req replica.ScanRequest, window scanWindow, rank replicaRanker) (scanResult, *request.Error) {
	c := s.pager.c
	var wait ringWait
	for {
		layout := c.config.Membership.Layout()
		plan, err := s.assignPartitions(layout, window, rank)
		if err != nil {
			return scanResult{}, err
		}
		scans := s.sendAll(ctx, plan, req)
		if ctx.Err() != nil {
			return scanResult{}, s.timeoutError(layout, scans, ctx.Err())
		}

		complete := layout.Version() >= c.config.Membership.Layout().MinVersion()
		for _, scan := range scans {
			if scan.err != nil || scan.response.Building || len(scan.response.Abstained) > 0 {
				complete = false
				s.prepareRetry(ctx, layout, scan, &wait)
			}
			prefersOthers := s.recordFreshness(plan, scan)
			if prefersOthers {
				complete = false
			}
		}
		if complete {
			return newScanResult(plan, scans), nil
		}
	}
}

// assignPartitions assigns each partition of a window to a read quorum of its owners and, in the joint
// phase of a ring change, also to a quorum of its pending owners.
func (s *partitionScanner) assignPartitions(layout *ring.Layout, window scanWindow, rank replicaRanker) (*scanPlan, *request.Error) {
	plan := &scanPlan{layout: layout, now: time.Now(), partitions: map[ring.NodeID][]int{}, filtering: map[ring.NodeID][]int{}, replicasAsked: map[int]int{}}
	var (
		t      target // declared outside the loop, so that it is allocated only once
		err    *request.Error
		ranked []int
	)
	for partition := window.first; partition < layout.Partitions(); partition++ {
		t, err = s.pager.partitionTarget(layout, partition)
		if err != nil {
			return nil, err
		}

		var chosen tally.Set
		ranked = rank(ranked[:0], &t, plan)
		s.sortByFreshness(ranked, &t)
		for _, i := range ranked {
			node := t.replicas[i]
			isWanted := t.need.Shortfall(chosen).Has(i) || s.asksAll && t.need.CountedReplicas().Has(i)
			if isWanted && s.excluded[partitionReplica{node, partition}] == nil {
				chosen |= 1 << i
			}
		}
		if t.need.Shortfall(chosen) != 0 {
			if window.mayEndEarly && partition > window.first {
				break
			}
			return nil, s.unavailableError(&t, chosen, plan.now)
		}
		if partition >= window.end && plan.nodeCountWith(&t, chosen) > maxExtendedScanNodes {
			break
		}

		for i := range chosen.All() {
			node := t.replicas[i]
			plan.partitions[node] = append(plan.partitions[node], partition)
		}
		if s.pager.filterOnReplicas != nil {
			plan.assignFilter(&t, chosen)
		}
		plan.replicasAsked[partition] = chosen.Count()
		plan.end = partition + 1
	}
	return plan, nil
}

// sendAll sends the request to all nodes of a plan in parallel, each with its own partitions. The nodes
// get half of the remaining time, so that there is time to replace one that hangs.
func (s *partitionScanner) sendAll(ctx context.Context, plan *scanPlan, req replica.ScanRequest) []nodeScan {
	ctx, cancel := withHalfDeadline(ctx)
	defer cancel()

	scans := make([]nodeScan, 0, len(plan.partitions))
	for node := range plan.partitions {
		scans = append(scans, nodeScan{node: node})
	}
	var calls sync.WaitGroup
	for i := range scans {
		scan := &scans[i]
		nodeRequest := req
		nodeRequest.Partitions = plan.partitions[scan.node]
		if filter := s.pager.filterOnReplicas; filter != nil {
			nodeRequest.Page = &replica.PageQuery{WithDigests: true, Filter: &replica.FilterQuery{Text: filter.String(), Partitions: plan.filtering[scan.node]}}
		}
		calls.Go(func() {
			scan.response, scan.err = s.pager.c.callScan(ctx, scan.node, plan.layout.Version(), &nodeRequest)
		})
	}
	calls.Wait()
	return scans
}

// prepareRetry prepares the next attempt after a node has not responded for all its partitions. It
// waits for a ring version mismatch to resolve, and otherwise excludes the node's affected replicas.
func (s *partitionScanner) prepareRetry(ctx context.Context, layout *ring.Layout, scan nodeScan, wait *ringWait) {
	c := s.pager.c
	if scan.err != nil {
		conflict := ringConflict{
			found: message.OutcomeOf(scan.err) == health.Stale,
			used:  layout.Version(),
			newer: message.NewerRingVersion(scan.err),
		}
		if !conflict.found || !c.awaitRingConvergence(ctx, wait, conflict) {
			s.excludeNode(layout, scan.node, scan.err)
		}
		return
	}

	if scan.response.Building {
		s.excludeNode(layout, scan.node, errIndexBuilding)
	}
	if len(scan.response.Abstained) > 0 {
		for _, partition := range scan.response.Abstained {
			s.excluded[partitionReplica{scan.node, partition}] = replica.ErrRecovering
		}
		c.health.Of(scan.node).RecordRefusal(time.Now(), "list")
	}
}

// excludeNode excludes a node for all partitions.
func (s *partitionScanner) excludeNode(layout *ring.Layout, node ring.NodeID, reason error) {
	for partition := range layout.Partitions() {
		s.excluded[partitionReplica{node, partition}] = reason
	}
}

// retryBuildingIndexes readmits the replicas that were excluded because they were building an index.
func (s *partitionScanner) retryBuildingIndexes() {
	maps.DeleteFunc(s.excluded, func(_ partitionReplica, reason error) bool {
		return errors.Is(reason, errIndexBuilding)
	})
}

func newScanResult(plan *scanPlan, scans []nodeScan) scanResult {
	result := scanResult{layout: plan.layout, partitionsLeft: plan.layout.Partitions() - plan.end, replicasAsked: plan.replicasAsked}
	for _, scan := range scans {
		result.responses = append(result.responses, scan.response)
	}
	return result
}

// unavailableError returns the error for a partition in which the available replicas are not a quorum.
func (s *partitionScanner) unavailableError(t *target, available tally.Set, now time.Time) *request.Error {
	short := t.shortfall(t.need, available)
	failed := t.unusableReceipts(func(node ring.NodeID) error {
		return cmp.Or(s.excluded[partitionReplica{node, t.partition}], s.pager.c.checkUsable(t, node, now, replica.ForRead))
	})
	detail := short.explain(fmt.Sprintf("listing partition %d", t.partition), failed)
	err := &request.Error{
		Code:     api.CodeQuorumUnavailable,
		Detail:   detail + t.unreachableRegionAdvice(short, replica.ForRead),
		N:        t.countedOwners().Count(),
		Required: short.need,
		Acked:    short.count(available),
		Replicas: failed,
	}

	for excluded, reason := range s.excluded {
		if excluded.partition == t.partition && errors.Is(reason, errIndexBuilding) {
			err.Code = api.CodeIndexBuilding
			err.Detail = fmt.Sprintf("the index %s is still being built: try again later; GET /v1/node (rondo status) shows its progress", s.pager.options.By)
			break
		}
	}
	return err
}

// timeoutError returns the error for a scan whose context has ended. scans are its last requests.
func (s *partitionScanner) timeoutError(layout *ring.Layout, scans []nodeScan, cause error) *request.Error {
	detail := "the listing did not finish in time"
	failed := failedScans(layout, scans)
	if len(failed) > 0 {
		detail += ", and " + describeFailures(failed)
	}

	t, _ := s.pager.partitionTarget(layout, s.pager.position.Partition) // only for the counts
	return &request.Error{
		Code:     api.CodeQuorumTimeout,
		Detail:   detail + ": request fewer keys, or increase the timeout",
		N:        t.countedOwners().Count(),
		Required: t.need.Owners.Need,
		Replicas: failed,
		Err:      cause,
	}
}

// failedScans lists the nodes whose scans have failed.
func failedScans(layout *ring.Layout, scans []nodeScan) (failed []api.ReplicaReceipt) {
	t := target{layout: layout}
	for _, scan := range scans {
		if scan.err != nil {
			failed = append(failed, t.failureReceipt(scan.node, scan.err))
		}
	}
	return failed
}

// callScan sends a scan request to one node, which may be this one, and waits for the response.
func (c *Coordinator) callScan(ctx context.Context, node ring.NodeID, ringVersion uint64, req *replica.ScanRequest) (replica.ScanResponse, error) {
	payload := message.Encode(req, 128+2*len(req.Partitions))
	body, err := c.callNode(ctx, peer.OpList, node, ringVersion, payload)
	if err != nil {
		return replica.ScanResponse{}, err
	}
	response, err := message.Decode(body, replica.ScanResponse{Page: req.Page})
	if err != nil {
		return replica.ScanResponse{}, fmt.Errorf("decode scan response from %s: %w", node, err)
	}
	return response, nil
}

// HandleList serves a coordinator's replica.ScanRequest, and returns the encoded response.
func (c *Coordinator) HandleList(ctx context.Context, _ ring.NodeID, ringVersion uint64, payload []byte) ([]byte, error) {
	req, err := message.Decode(payload, replica.ScanRequest{})
	if err != nil {
		return nil, message.NewRefusal("listing: %v", err)
	}
	response, err := c.scanLocal(ctx, ringVersion, &req)
	if err != nil {
		return nil, err
	}

	sizeHint := 64
	for i := range response.Entries {
		sizeHint += 32 + len(response.Entries[i].Name) + len(response.Entries[i].Object)
	}
	return message.Encode(&response, sizeHint), nil
}

// scanLocal runs a scan on the local replica, subject to the concurrency limit. It may block on the disk.
func (c *Coordinator) scanLocal(ctx context.Context, ringVersion uint64, req *replica.ScanRequest) (replica.ScanResponse, error) {
	kind := &c.listingScans
	if req.Page != nil {
		kind = &c.queryScans
	}
	if err := c.admitOperation(ctx, kind); err != nil {
		return replica.ScanResponse{}, &message.Refusal{Text: err.Detail, Kind: health.Overloaded}
	}
	defer c.releaseAdmission(ctx, kind)
	return c.replica.Scan(ctx, ringVersion, req)
}
