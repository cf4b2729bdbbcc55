package quorum

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// writeAdmission delays heavy writers while the compactions of their replicas are behind. A write waits
// only on the node that has received it from the client, where it holds no lock, and no worker or memory
// of the peer protocol. See docs/design/admission.md.
type writeAdmission struct {
	c     *Coordinator
	pacer admission.Pacer

	refusals      atomic.Uint64
	lastRefusalAt atomic.Pointer[time.Time]
}

// AdmissionStats describes the writes that have waited for compaction on this node since New.
type AdmissionStats struct {
	Waited        time.Duration // in total
	Refusals      uint64
	LastRefusalAt time.Time // zero if there was none
}

// AdmissionStats returns the current statistics.
func (c *Coordinator) AdmissionStats() AdmissionStats {
	stats := AdmissionStats{Waited: c.admission.pacer.Waited(), Refusals: c.admission.refusals.Load()}
	if at := c.admission.lastRefusalAt.Load(); at != nil {
		stats.LastRefusalAt = *at
	}
	return stats
}

// isActive reports whether any write may have to wait. It is cheap.
func (a *writeAdmission) isActive() bool {
	return a.c.config.Backlog() >= admission.Paced || a.c.config.PeerBacklogs.AnyPaced()
}

func (a *writeAdmission) backlogOf(id ring.NodeID) admission.Backlog {
	if id == a.c.self {
		return a.c.config.Backlog()
	}
	return a.c.config.PeerBacklogs.Of(string(id))
}

// quorumBacklog returns the highest backlog in the best quorum, so that one slow replica delays nobody.
// That quorum includes a majority even for w=1, or such a writer would overload the quorums of others.
func (a *writeAdmission) quorumBacklog(t *target) admission.Backlog {
	var backlogs [tally.MaxReplicas]admission.Backlog
	var usable tally.Set
	var result admission.Backlog
	now := time.Now()
	for i := range t.need.CountedReplicas().All() {
		if a.c.checkUsable(t, t.replicas[i], now, replica.ForWrite) == nil {
			usable |= 1 << i
			backlogs[i] = a.backlogOf(t.replicas[i])
			result = max(result, backlogs[i])
		}
	}

	if usable == 0 && t.sloppy {
		return a.fallbackBacklog(t, now)
	}

	owners := t.countedOwners()
	for slowest := range usable.All() {
		var members tally.Set
		for i := range usable.All() {
			if backlogs[i] <= backlogs[slowest] {
				members |= 1 << i
			}
		}
		if t.need.Shortfall(members) == 0 && (members&owners).Count() >= owners.Majority() {
			result = min(result, backlogs[slowest])
		}
	}
	return result
}

// fallbackBacklog returns the highest backlog of the fallback replicas that a write without an owner needs.
func (a *writeAdmission) fallbackBacklog(t *target, now time.Time) (backlog admission.Backlog) {
	candidates := a.c.newFallbackCandidates(t)
	for range t.need.Owners.Need {
		backlog = max(backlog, a.backlogOf(candidates.next(t.replicas[0], now)))
	}
	return backlog
}

// backlogFor returns the backlog that decides about a write.
func (a *writeAdmission) backlogFor(t *target) admission.Backlog {
	backlog := a.quorumBacklog(t)
	if !t.bucket.Linearizable {
		return backlog
	}
	leader := a.c.linearizable.leaderIndex(t)
	if leader < 0 {
		return backlog
	}
	// No quorum can do without the leader. Small writes continue, so that locks survive on a slow one.
	return max(backlog, min(a.backlogOf(t.replicas[leader]), admission.StopsAll-1))
}

// maxStragglerPenalty is how much the slowest replica can add to the backlog that sets a write's rate.
const maxStragglerPenalty admission.Backlog = 9

// rateFor returns the bytes per second for a flow, or 0 if its next write must not start.
func (a *writeAdmission) rateFor(t *target, bytes int) float64 {
	backlog := a.backlogFor(t)
	if !backlog.AllowsStart(bytes) {
		return 0
	}
	if backlog < admission.Paced {
		return admission.Unlimited
	}

	// Equal replicas take turns at being behind, and would each miss writes that must then be repaired.
	// Waiting for them costs little, because the quorum has enough to compact meanwhile.
	var highest admission.Backlog
	for _, id := range t.replicas {
		if own := a.backlogOf(id); own.AllowsReplication(bytes) { // otherwise it misses the write anyway
			highest = max(highest, own)
		}
	}
	return max(backlog, min(highest, backlog+maxStragglerPenalty, admission.StopsLarge)).Rate()
}

// prefersOtherOwner reports whether this node is a slow replica, which should leave a write to the others.
// As its coordinator, it would have to store it.
func (a *writeAdmission) prefersOtherOwner(t *target) bool {
	return a.c.config.Backlog() >= admission.StopsLarge && a.quorumBacklog(t) < admission.StopsLarge
}

func (a *writeAdmission) refuse(bucket string) *request.Error {
	a.refusals.Add(1)
	now := time.Now()
	previous := a.lastRefusalAt.Swap(&now)
	if previous == nil || previous.Before(now.Truncate(time.Minute)) { // once a minute
		a.c.config.Logger.Warn("refusing writes because compaction cannot keep up", "bucket", ring.BucketName(bucket))
	}
	return &request.Error{
		Code:       api.CodeOverloaded,
		Outcome:    api.NotApplied,
		RetryAfter: time.Second,
		Detail:     fmt.Sprintf("%v to the replicas of bucket %s, so nothing was written: try again, with fewer concurrent writes or a longer timeout", admission.ErrBehind, ring.BucketName(bucket)),
	}
}

// Ticket is what admission control knows about the writes of one request. A nil Ticket means that none
// of them is paced.
type Ticket struct {
	admission *writeAdmission
	user      string
	byBucket  map[string]*demand
}

// demand describes a request's writes to one bucket.
type demand struct {
	flow    admission.Flow
	bytes   int
	slowest *target
	backlog admission.Backlog // of slowest, when the request arrived
}

// newTicket returns a ticket for some writes, to which add can add more.
func (a *writeAdmission) newTicket(ctx context.Context, writes ...Write) *Ticket {
	if !a.isActive() {
		return nil
	}
	ticket := &Ticket{admission: a, user: request.UserOf(ctx), byBucket: map[string]*demand{}}
	for _, w := range writes {
		if w.Err == nil {
			ticket.add(w.Key, w.Options, len(w.Value.Bytes))
		}
	}
	return ticket
}

// add assigns a write to its flow, if it is paced.
func (t *Ticket) add(key ring.Key, options WriteOptions, valueBytes int) {
	if t == nil {
		return
	}
	replicas, e := t.admission.c.writeTarget(key, options)
	if e != nil {
		return // the write itself reports that
	}
	backlog := t.admission.backlogFor(replicas)
	if backlog < admission.Paced {
		return
	}

	d := t.byBucket[key.Bucket]
	if d == nil {
		d = &demand{flow: admission.Flow{User: t.user, Bucket: key.Bucket}}
		t.byBucket[key.Bucket] = d
	}
	d.bytes += admission.KeyOverhead + len(key.Name) + valueBytes
	if replicas.bucket.KeepChanges != 0 {
		d.bytes += changeLogCost(key)
	}
	d.flow.Class = admission.SizeClass(d.bytes)
	if backlog > d.backlog {
		d.slowest = replicas
		d.backlog = backlog
	}
	if d.backlog >= admission.MergesBuckets && d.flow.Class > 0 {
		d.flow.Bucket = ""
	}
}

// changeLogCost estimates the bytes that a write adds through the change log: its entry, that of its expiry, and
// their deletions.
func changeLogCost(key ring.Key) int { return admission.KeyOverhead/2 + 3*len(key.Name) }

// await returns nil once the writes may start. It leaves them half of the time, because a write that starts
// too late ends with an unknown outcome.
func (t *Ticket) await(ctx context.Context) *request.Error {
	if t == nil {
		return nil
	}
	a := t.admission
	ctx, cancel := a.c.withDeadline(ctx)
	defer cancel()
	ctx, cancelHalf := withHalfDeadline(ctx)
	defer cancelHalf()

	for bucket, d := range t.byBucket {
		rate := func() float64 { return a.rateFor(d.slowest, d.bytes) }
		if a.pacer.Wait(ctx, d.flow, d.bytes, rate) != nil {
			return a.refuse(bucket)
		}
	}
	return nil
}

// Charge records that the request has stored more bytes in a bucket than it has sent, as a patch of a large
// document does. It ignores negative amounts, and is safe for concurrent use.
func (t *Ticket) Charge(bucket string, bytes int) {
	if t == nil || bytes <= 0 {
		return
	}
	if d := t.byBucket[bucket]; d != nil {
		t.admission.pacer.Charge(d.flow, bytes)
	}
}
