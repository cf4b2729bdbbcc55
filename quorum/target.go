package quorum

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// target is where an operation on one key goes, under one layout.
type target struct {
	layout    *ring.Layout
	key       ring.Key // with its token
	bucket    Bucket
	n         int // number of owners: the bucket's n, or all members if there are fewer
	partition int
	// the owners, then the pending owners that are not owners yet; a place is an index into this
	holders []ring.NodeID
	self    int // this node's place, -1 = none
	// all pending owners, if they differ from the owners and have a say; otherwise empty
	next   tally.Set
	sloppy bool // stand-ins may take the place of owners that are down
}

// owners returns the nodes that own the key until the current ring change, if any, is over.
func (t *target) owners() []ring.NodeID { return t.holders[:t.n] }

// group returns the key's replica group.
func (t *target) group() ring.ReplicaGroup {
	return ring.ReplicaGroup{Partition: t.partition, N: t.bucket.N}
}

// coordinates reports whether this node may coordinate a write of the key. Until a ring change is
// over, only the present owners do.
func (t *target) coordinates() bool { return t.self >= 0 && t.self < t.n }

// target returns where a key is. The key's own token does not matter: the settings of the bucket
// decide.
func (c *Coordinator) target(key ring.Key) (target, *Error) {
	layout := c.config.Membership.Layout()
	if layout == nil {
		return target{}, notReady(c.config.Membership)
	}
	bucket := c.config.Buckets.under(layout).get(key.Bucket).settings
	key = bucket.place(layout, key.Bucket, key.Name)
	t := targetUnder(layout, bucket, layout.Partition(key.Token), c.self)
	t.key = key
	return t, nil
}

// readTarget returns where a read goes, and how many replicas it needs.
func (c *Coordinator) readTarget(
	key ring.Key, o ReadOptions,
) (t target, need tally.Needs, e *Error) {
	if o.R == None {
		return t, need, &Error{Code: CodeInvalid, Detail: "r must be at least 1"}
	}
	if t, e = c.target(key); e == nil {
		t.readable(c.self)
		t.sloppy = o.Sloppy.Or(t.bucket.Sloppy)
		if t.bucket.Linear && !o.salvage && (t.sloppy || !o.R.allowsMajority()) {
			return t, need, reject(CodeInvalid, "a linearizable bucket always reads from a majority: leave out sloppy, and set r and consistency to quorum or not at all; if a majority is lost, use rondo export --salvage")
		}
		need, e = t.readNeeds(o.R)
	}
	return t, need, e
}

// writeTarget returns where a write goes, and how many replicas it needs.
func (c *Coordinator) writeTarget(
	key ring.Key, o WriteOptions,
) (t target, need tally.Needs, e *Error) {
	if t, e = c.target(key); e == nil {
		t.sloppy = o.Sloppy.Or(t.bucket.Sloppy)
		need, e = t.writeNeeds(o)
	}
	return t, need, e
}

func targetUnder(layout *ring.Layout, bucket Bucket, partition int, self ring.NodeID) target {
	t := target{layout: layout, bucket: bucket, partition: partition}
	t.holders = layout.Owners(partition, bucket.N)
	t.n = len(t.holders)
	if layout.Phase() != ring.Stable {
		t.widen()
	}
	t.self = slices.Index(t.holders, self)
	return t
}

// widen adds the pending owners. If they are the same as the present owners there is nothing to
// add: what one group needs, the other one needs too.
func (t *target) widen() {
	pending := t.layout.Pending(t.partition, t.bucket.N)
	all := slices.Clone(t.holders)
	var next tally.Set
	for _, id := range pending {
		i := slices.Index(t.holders, id)
		if i < 0 {
			i, all = len(all), append(all, id)
		}
		next |= 1 << i
	}
	if t.holders = all; next != tally.First(t.n) {
		t.next = next
	}
}

// readable makes t a target of reads. Pending owners have no say in reads while they are being
// filled: the owners have everything, including every acknowledged write.
func (t *target) readable(self ring.NodeID) {
	if t.next == 0 || t.layout.Phase() == ring.Joint {
		return
	}
	t.holders, t.next = t.owners(), 0
	t.self = slices.Index(t.holders, self)
}

// counting returns the places whose answers may be needed, without nodes that are being filled.
func (t *target) counting() tally.Set {
	if t.layout.Phase() == ring.Joint {
		return tally.First(len(t.holders))
	}
	return tally.First(t.n)
}

// required returns the number of owners that an operation needs, by the request's level or else the
// bucket's. If that cannot be met, the error contains the arithmetic.
func (t *target) required(name string, asked, standard Level) (int, *Error) {
	level, whose, code := standard, "the bucket's ", CodeUnavailable
	if asked != Unset {
		level, whose, code = asked, "", CodeInvalid
	}
	k := level.Count(t.n)
	if k <= t.n {
		return k, nil
	}
	detail := fmt.Sprintf("%s%s=%v cannot be met: the key has n=%d replicas", whose, name, level,
		t.n)
	if t.n < t.bucket.N {
		detail += fmt.Sprintf(", because the ring has %d members (the bucket's n is %d)", t.n,
			t.bucket.N)
	}
	return 0, &Error{Code: code, Detail: detail, Outcome: NotApplied, N: t.n, Required: k}
}

// pendingNeed returns what the same level means for the pending owners, at most all of them. It is
// 0 while they are being filled, so that nothing depends on a joining node for as long as that
// takes. Once all members know that the pending owners have a say, these are compared with every
// owner again, which finds what they missed.
func (t *target) pendingNeed(asked, standard Level) int {
	if t.layout.Phase() != ring.Joint {
		return 0
	}
	if asked == Unset {
		asked = standard
	}
	return min(asked.Count(t.next.Count()), t.next.Count())
}

// readNeeds returns how many replicas must answer a read.
func (t *target) readNeeds(asked Level) (tally.Needs, *Error) {
	r, e := t.required("r", asked, t.bucket.R)
	return tally.Needs{
		Owners:        tally.Group{In: tally.First(t.n), Need: r},
		PendingOwners: tally.Group{In: t.next, Need: t.pendingNeed(asked, t.bucket.R)},
	}, e
}

// writeNeeds returns how many replicas must hold a write, and how many of them on disk.
func (t *target) writeNeeds(o WriteOptions) (need tally.Needs, e *Error) {
	if o.W == None {
		return need, reject(CodeInvalid, "w must be at least 1")
	}
	owners, next := &need.Owners, &need.PendingOwners
	if owners.Need, e = t.required("w", o.W, t.bucket.W); e != nil {
		return need, e
	}
	owners.In, next.In = tally.First(t.n), t.next
	next.Need = t.pendingNeed(o.W, t.bucket.W)
	next.Disk = min(t.pendingNeed(o.DW, t.bucket.DW), next.Need)
	if o.DW == Unset { // the bucket's, but at most w
		owners.Disk = min(t.bucket.DW.Count(t.n), owners.Need)
		return need, nil
	}
	if owners.Disk, e = t.required("dw", o.DW, t.bucket.DW); e == nil && owners.Disk > owners.Need {
		e = &Error{
			Code: CodeInvalid, Outcome: NotApplied, N: t.n, Required: owners.Need,
			Detail: fmt.Sprintf("dw=%d is more than w=%d: only acknowledged writes can be "+
				"counted as synced", owners.Disk, owners.Need),
		}
	}
	return need, e
}

// patience is how long one operation waits for layouts, over all its attempts.
type patience struct {
	until time.Time
	step  time.Duration
}

// awaitLayout waits until this node works with a newer layout than have, under which an operation
// met nodes that know version newer. It does not wait if this node already does. If newer is not
// above have, the other nodes have to catch up, and get a moment. It returns false if the
// operation's patience or ctx ends first.
func (c *Coordinator) awaitLayout(ctx context.Context, p *patience, have, newer uint64) bool {
	c.config.Observer.Event("stale_layout", 1)
	behind := newer > have
	changed := func() bool {
		l := c.config.Membership.Layout()
		return l != nil && l.Version() > have
	}
	if behind && changed() {
		return true
	}
	if p.until.IsZero() {
		p.until, p.step = time.Now().Add(layoutTime), time.Millisecond
	}
	if !behind {
		p.step = max(p.step, 5*time.Millisecond) // each try costs messages
	}
	for p.until.After(time.Now()) {
		if sleep(ctx, p.step) != nil {
			return false
		}
		p.step = min(2*p.step, 100*time.Millisecond)
		if !behind || changed() {
			return true
		}
	}
	return false
}
