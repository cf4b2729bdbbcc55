package quorum

import (
	"context"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// firstWindow is the number of partitions that a page scans at least. It is more than one, because the
// cursor may be at the very end of its partition.
const firstWindow = 2

// bucketSource lists the keys of a whole bucket, partition by partition. A page of a large bucket needs
// only a few partitions, so each round scans a window of them instead of asking every node.
type bucketSource struct {
	keyResolver
	scanner partitionScanner

	windows   int // how many windows this page has begun
	windowEnd int // the first partition after the last round's window
}

// newBucketSource returns an error if the options need an order, which a whole bucket does not have.
func newBucketSource(p *pager, settings *request.Bucket) (*bucketSource, *request.Error) {
	needsOrder := p.options.From != "" || p.options.To != "" || p.options.Reverse
	if needsOrder && settings.Group == "" {
		return nil, request.Reject(api.CodeInvalidArgument, "from, to and reverse need ordered keys, and this bucket has no key groups: create a new bucket with group=/")
	}
	if needsOrder {
		return nil, request.Reject(api.CodeInvalidArgument, "from, to and reverse apply within one key group: the prefix must contain the group delimiter %q", settings.Group)
	}
	return &bucketSource{keyResolver: keyResolver{pager: p}, scanner: newPartitionScanner(p)}, nil
}

// scan implements entrySource. It covers the next partitions that the listing has not finished yet.
func (s *bucketSource) scan(ctx context.Context) (scanResult, *request.Error) {
	if s.position.Partition >= s.windowEnd {
		s.windowEnd = s.position.Partition + s.nextWindowSize()
		s.windows++
	}

	window := scanWindow{first: s.position.Partition, end: s.windowEnd, mayEndEarly: true}
	req := s.newScanRequest()
	if s.options.Values {
		req.MaxBytes = s.maxBytes() - s.page.Size
	}
	if s.options.BySector {
		req.Page = &replica.PageQuery{BySector: true, Sectors: s.options.Sectors, BySubsector: s.options.Subsectors != nil, Subsectors: s.options.Subsectors}
	}
	result, err := s.scanner.scan(ctx, req, window, s.rankByLatency)
	if err != nil {
		return scanResult{}, err
	}
	s.windowEnd = result.layout.Partitions() - result.partitionsLeft
	return result, nil
}

// nextWindowSize returns how many partitions to scan next. Keys are spread evenly, so the first window
// shows how many partitions will fill the page, and the second has twice that many. If that is not
// enough, the third has all that are left, so that a sparse bucket does not take many rounds.
func (s *bucketSource) nextWindowSize() int {
	found := s.keyCount()
	switch {
	case s.windows == 0:
		return firstWindow
	case s.windows > 1 || found == 0:
		return ring.MaxPartitions
	}
	scanned := s.position.Partition - s.start.Partition
	missing := s.options.Limit - found
	return 1 + 2*missing*scanned/found
}

// rankByLatency is a replicaRanker that orders the replicas as a read of one key would.
func (p *pager) rankByLatency(dst []int, t *target, plan *scanPlan) []int {
	ranking := p.c.rankReplicas(t, plan.now, "list")
	for _, i := range ranking.order[:ranking.usable] {
		dst = append(dst, int(i))
	}
	return dst
}
