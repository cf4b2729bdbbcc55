package quorum

import (
	"context"
	"errors"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
)

// groupSource lists the keys of one key group in order. A group lies in a single partition, so a
// scan is one quorum read of a range of keys. If values are requested, one replica returns the
// objects, and the others only their digests.
type groupSource struct {
	keyResolver
	span replica.Span
}

func newGroupSource(p *pager) *groupSource {
	return &groupSource{keyResolver: keyResolver{pager: p}, span: groupSpan(&p.options)}
}

// groupSpan returns the range of names that the options select within a key group.
func groupSpan(options *ListOptions) replica.Span {
	span := replica.Span{From: options.Prefix + options.From, To: options.Prefix + options.To, Reverse: options.Reverse}
	if options.To == "" {
		span.To = prefixEnd(options.Prefix)
	}
	return span
}

// prefixEnd returns the smallest name that sorts after all names with a prefix. The prefix must
// contain a byte below 0xff, which holds for a group's prefix because the delimiter is valid UTF-8.
func prefixEnd(prefix string) string {
	end := []byte(prefix)
	for end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	end[len(end)-1]++
	return string(end)
}

// scan implements entrySource.
func (s *groupSource) scan(ctx context.Context) (result scanResult, err *request.Error) {
	s.c.retryUnderNewRing(ctx, func() (conflict ringConflict) {
		result, conflict, err = s.scanUnderCurrentRing(ctx)
		return conflict
	})
	return result, err
}

// scanUnderCurrentRing makes attempts until one fails under the current ring, or succeeds with a
// quorum that is still valid under it. With an error, it also reports whether different ring
// versions were the cause.
func (s *groupSource) scanUnderCurrentRing(ctx context.Context) (scanResult, ringConflict, *request.Error) {
	for {
		if err := s.c.config.Buckets.AwaitReadable(ctx, s.bucket); err != nil {
			return scanResult{}, ringConflict{}, err
		}
		layout := s.c.config.Membership.Layout()
		t, err := s.partitionTarget(layout, s.position.Partition)
		if err != nil {
			return scanResult{}, ringConflict{}, err
		}

		attempt := s.newAttempt(&t)
		err = attempt.run(ctx)
		if err != nil && ctx.Err() != nil {
			return scanResult{}, ringConflict{}, err
		}
		if err != nil && s.c.hasRingAfter(layout.Version()) {
			// The group may have other owners now. A former owner need not report the newer ring: if it
			// is regaining the partition, it only abstains.
			s.c.config.Observer.Event(EventStaleLayout, 1)
			continue
		}
		if err != nil {
			return scanResult{}, t.ringConflict(attempt.results, attempt.asked), err
		}

		current := s.c.config.Membership.Layout()
		if layout.Version() < current.MinVersion() || !s.c.config.Buckets.AllowsRead(current, s.bucket, &t.bucket) {
			// The ring changed during the attempt, so the new owners must be asked too.
			s.c.config.Observer.Event(EventStaleLayout, 1)
			continue
		}

		s.updateReceipt(&t, attempt.responded)
		result := scanResult{
			layout:        layout,
			responses:     attempt.responses,
			replicasAsked: map[int]int{t.partition: len(attempt.responses)},
		}
		return result, ringConflict{}, nil
	}
}

// updateReceipt records a successful scan in the receipt of the page.
func (s *groupSource) updateReceipt(t *target, responded tally.Set) {
	round := &api.Receipt{
		N:        t.countedOwners().Count(),
		Required: t.need.Owners.Need,
		Replied:  (responded & t.countedOwners()).Count(),
		Agreed:   true,
	}
	if s.page.Receipt == nil {
		s.page.Receipt = round
	}

	receipt := s.page.Receipt
	keepLowestReplicaCounts(receipt, round)
	receipt.Ring = t.layout.Version()
	receipt.Coordinator = s.c.nodeName(t.layout)
	receipt.Region = t.region
}

// groupScanAttempt is one scan of a key group's replicas under one ring version.
type groupScanAttempt struct {
	quorumCall[groupReply]
	source *groupSource

	asked     tally.Set
	failed    tally.Set
	responded tally.Set

	responses []replica.ScanResponse   // of the replicas that have responded
	memoryErr *request.Error           // set if the responses do not fit into the request's grant
	reserved  [tally.MaxReplicas]int64 // bytes for the objects of each replica
}

// groupReply is the outcome of the request to one replica.
type groupReply struct {
	index    int
	response replica.ScanResponse
	err      error
	latency  time.Duration
}

func (s *groupSource) newAttempt(t *target) *groupScanAttempt {
	now := time.Now()
	ranking := s.c.rankReplicas(t, now, "list")
	s.c.adjustForRead(&ranking, t, t.need.CountedReplicas())
	return &groupScanAttempt{
		source: s,
		quorumCall: quorumCall[groupReply]{
			c:          s.c,
			target:     *t,
			op:         "list",
			ranking:    ranking,
			results:    make([]replicaResult, len(t.replicas)),
			replies:    make(chan groupReply, len(t.replicas)),
			scansRange: true,
			start:      now,
		},
	}
}

// run waits until a quorum of the replicas has responded.
func (a *groupScanAttempt) run(ctx context.Context) *request.Error {
	defer a.releaseTimer()
	a.c.hedges.CreditRead()
	a.askQuorum(ctx)

	// Any further replica may be replacing the one that was asked for the objects.
	sendWithObjects := func(i int) { a.send(ctx, i, true) }
	record := func(reply groupReply) { a.record(ctx, reply) }
	err := a.collectReplies(ctx, a.progress, sendWithObjects, record)
	a.retainAbandoned()
	switch {
	case a.memoryErr != nil:
		return a.memoryErr
	case errors.Is(err, errNoQuorum):
		return a.quorumError(nil)
	case err != nil:
		return a.quorumError(err)
	}
	return nil
}

// retainAbandoned charges the objects that replicas are still reading when the attempt ends.
func (a *groupScanAttempt) retainAbandoned() {
	open := a.progress().open
	var bytes int64
	for i := range open.All() {
		bytes += a.reserved[i]
	}
	retainUntilReplies(a.c, a.source.options.Memory, bytes, a.replies, open.Count())
}

// askQuorum sends the initial requests. Only one replica is asked for objects: the local one if it is
// part of the quorum, and otherwise the fastest.
func (a *groupScanAttempt) askQuorum(ctx context.Context) {
	var quorum []int
	objectSource := -1
	for i := a.replacementReplica(a.progress()); i >= 0; i = a.replacementReplica(a.progress()) {
		a.asked |= 1 << i
		quorum = append(quorum, i)
		if objectSource < 0 || i == a.target.self {
			objectSource = i
		}
	}
	for _, i := range quorum {
		a.send(ctx, i, i == objectSource)
	}
}

// progress returns the state of the attempt for quorumCall.
func (a *groupScanAttempt) progress() quorumProgress {
	p := quorumProgress{
		verdict:       tally.Pending,
		asked:         a.asked,
		open:          a.asked &^ (a.failed | a.responded),
		needRequests:  a.target.need.Shortfall(a.asked &^ a.failed),
		needResponses: a.target.need.Shortfall(a.responded),
	}
	switch {
	case a.memoryErr != nil:
		p.verdict = tally.Lost
	case p.needResponses == 0:
		p.verdict = tally.Won
	case p.needRequests != 0 && a.replacementReplica(p) < 0:
		p.verdict = tally.Lost
	}
	return p
}

// send asks replica i in the background. The request is not canceled with ctx, and its reply may arrive
// after the page is complete.
func (a *groupScanAttempt) send(ctx context.Context, i int, withObjects bool) {
	sent := time.Now()
	a.asked |= 1 << i
	a.results[i] = replicaResult{sentAt: sent}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = sent.Add(a.c.config.Timeout)
	}
	if a.ranking.hasReplicaInReserve(a.asked) {
		deadline = halfway(sent, deadline) // hedging does not reach that replica within a short timeout
	}

	wantsValues := a.source.options.Values && a.source.options.At == 0 // past values need a read
	req := a.source.newScanRequest()
	req.Partitions = []int{a.target.partition}
	req.Page = &replica.PageQuery{Span: a.source.span, WithDigests: wantsValues, WithObjects: wantsValues && withObjects}
	if req.Page.WithObjects { // those that do not fit are read as a batch
		a.reserved[i] = a.source.options.Memory.GrowSpare(int64(min(req.Limit*spareBytesPerObject, replica.MaxScanBytes)))
		req.MaxBytes = max(1, int(a.reserved[i]))
	}

	c := a.c
	node := a.target.replicas[i]
	ringVersion := a.target.layout.Version()
	replies := a.replies
	scan := func() {
		reply := groupReply{index: i}
		if node == c.self {
			reply.response, reply.err = c.scanLocal(deadlineContext{deadline}, ringVersion, &req)
		} else {
			reply.response, reply.err = c.callScan(deadlineContext{deadline}, node, ringVersion, &req)
		}
		reply.latency = time.Since(sent)
		replies <- reply
	}

	if node != c.self {
		c.tasks.run(scan)
		return
	}
	if c.startDiskWork(c.diskWork, nil, scan) != nil {
		replies <- groupReply{index: i, err: health.ErrTooManyInFlight}
	}
}

// record adds a reply to the attempt.
func (a *groupScanAttempt) record(ctx context.Context, reply groupReply) {
	result := &a.results[reply.index]
	result.took = reply.latency
	result.err = reply.err
	if reply.err == nil && len(reply.response.Abstained) > 0 {
		result.err = replica.ErrRecovering
		a.c.health.Of(a.target.replicas[reply.index]).RecordRefusal(time.Now(), a.op)
	}
	if result.err != nil {
		a.failed |= 1 << reply.index
		return
	}

	behind := reply.response.CatchingUp
	discarded := len(behind) > 0 && a.discardIfStale(reply.index, behind[0].Freshness, a.failed)
	if discarded {
		a.asked &^= 1 << reply.index
		return
	}

	a.responded |= 1 << reply.index
	a.responses = append(a.responses, reply.response)
	objectBytes := 0
	for i := range reply.response.Entries {
		objectBytes += len(reply.response.Entries[i].Object)
	}
	a.memoryErr = a.source.chargeMemory(ctx, objectBytes)
}

// quorumError returns the error for an attempt without a quorum. cause is the context's error, or nil.
func (a *groupScanAttempt) quorumError(cause error) *request.Error {
	failed := a.c.failedReplicas(&a.target, a.results, a.responded, cause)
	short := a.target.shortfall(a.target.need, a.responded)
	responded := short.count(a.responded)
	return &request.Error{
		Code:     missingQuorumCode(a.results, cause),
		Detail:   short.explain("listing the key group", failed),
		N:        a.target.countedOwners().Count(),
		Required: short.need,
		Acked:    responded,
		Replicas: failed,
		Err:      cause,
	}
}
