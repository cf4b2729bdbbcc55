// Package tally decides when a read or a write has enough replies. It is pure: no goroutine, lock,
// clock or I/O. Nodes are identified by their places in a list of at most MaxHolders nodes.
package tally

import (
	"iter"
	"math/bits"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// MaxHolders is how many nodes can hold a key: during a ring change, its owners in all regions and as
// many pending owners.
const MaxHolders = 2 * ring.MaxReplicas * ring.MaxRegions

// Set is a set of places.
type Set uint64

// First returns the set of the places below n.
func First(n int) Set { return 1<<n - 1 }

// Has reports whether place i is in the set.
func (s Set) Has(i int) bool { return s&(1<<i) != 0 }

// Count returns the number of places.
func (s Set) Count() int { return bits.OnesCount64(uint64(s)) }

// Majority returns the size of a majority of the set.
func (s Set) Majority() int { return s.Count()/2 + 1 }

// first returns the first place of a set that is not empty.
func (s Set) first() int { return bits.TrailingZeros64(uint64(s)) }

// All yields the places in order.
func (s Set) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for left := s; left != 0; left &= left - 1 {
			if !yield(left.first()) {
				return
			}
		}
	}
}

// Verdict is where an operation stands. If several must be won, the largest one counts.
type Verdict uint8

// The verdicts.
const (
	Won     Verdict = iota // enough replies
	Pending                // more replies are needed, and can still come
	Fetch                  // reads: enough replicas answered, but an object must be fetched
	Lost                   // it can no longer be won
)

func (v Verdict) String() string { return [...]string{"won", "pending", "fetch", "lost"}[v&3] }

// Group is a set of nodes, of which an operation needs some.
type Group struct {
	In   Set
	Need int // how many must answer a read, or hold a write
	Disk int // how many must have it on disk; writes only
	// Regions, if any is set, divides In, and a majority of each is needed. Need is then the sum of
	// these majorities. If Disk equals Need, the majorities must also have a write on disk.
	Regions [ring.MaxRegions]Set
}

// Short returns the nodes that can help if too few are in have, and nothing if there are enough.
func (g *Group) Short(have Set) (in Set) {
	if g.Regions[0] == 0 {
		if (g.In & have).Count() < g.Need {
			return g.In
		}
		return 0
	}
	for _, region := range g.Regions {
		if region != 0 && (region&have).Count() < region.Majority() {
			in |= region
		}
	}
	return in
}

// verdict returns the verdict if need nodes of the group must do something: did have done it, and
// never will not.
func (g *Group) verdict(need int, did, never Set) Verdict {
	v := met(g.In, need, did, never)
	if g.Regions[0] == 0 || need < g.Need {
		return v
	}
	for _, region := range g.Regions {
		if region != 0 {
			v = max(v, met(region, region.Majority(), did, never))
		}
	}
	return v
}

// Needs is what an operation needs: a quorum of the owners of its key and, when the ring is about
// to change, one of the pending owners.
type Needs struct{ Owners, PendingOwners Group }

// Short returns the nodes of every group, or region of a group, of which too few are in have.
func (n *Needs) Short(have Set) Set {
	return n.Owners.Short(have) | n.PendingOwners.Short(have)
}

// Counted returns the nodes whose replies count.
func (n *Needs) Counted() Set {
	if n.PendingOwners.Need == 0 {
		return n.Owners.In
	}
	return n.Owners.In | n.PendingOwners.In
}

// met returns the verdict for a group in which need nodes must do something: did have done it, and
// never will not.
func met(in Set, need int, did, never Set) Verdict {
	switch {
	case (in & did).Count() >= need:
		return Won
	case (in &^ never).Count() < need:
		return Lost
	}
	return Pending
}

// both returns the verdict of the two groups together. A stand-in takes the place of an owner,
// never of a pending owner. If one did, only later delivery is promised, and the owners' quorum,
// which includes the stand-in, is enough. hope means that a stand-in may still do so.
func both(owners, next Verdict, standin, hope bool) Verdict {
	switch {
	case standin:
		return owners
	case next == Lost && hope:
		next = Pending
	}
	return max(owners, next)
}

// Write counts the replies to one write. Set Needs and Sloppy, and leave the other fields zero.
type Write struct {
	Needs
	Sloppy bool // stand-ins may take the place of owners

	Held     Set // these hold the write
	Durable  Set // of Held: on disk too
	Syncing  Set // of Held: a sync is under way
	Failed   Set // these do not hold it, or may not
	Standins Set // of Held: a stand-in holds it in place of the owner
}

// Hold records that a node holds the write, and whether it is on disk there.
func (t *Write) Hold(i int, disk bool) {
	t.Held |= 1 << i
	t.Syncing &^= 1 << i
	if disk {
		t.Durable |= 1 << i
	}
}

// Sync records that a node holds the write, and will say when it is on disk: Hold or Fail follows.
func (t *Write) Sync(i int) {
	t.Held |= 1 << i
	t.Syncing |= 1 << i
}

// Fail records that a node has not taken the write, or that a sync noted by Sync has failed.
func (t *Write) Fail(i int) {
	t.Failed |= 1 << i
	t.Held &^= 1 << i
	t.Syncing &^= 1 << i
}

// Verdict is Won when enough nodes of each group hold the write and enough of them have it on disk,
// and Lost as soon as the replies still to come cannot achieve that.
func (t *Write) Verdict() Verdict {
	open := t.Owners.In &^ (t.Held | t.Failed)
	return both(t.of(&t.Owners), t.of(&t.PendingOwners), t.Standins != 0, t.Sloppy && open != 0)
}

// Met reports whether enough nodes of a group hold the write, and enough have it on disk.
func (t *Write) Met(g *Group) bool { return t.of(g) == Won }

func (t *Write) of(g *Group) Verdict {
	memoryOnly := t.Held &^ (t.Durable | t.Syncing)
	return max(g.verdict(g.Need, t.Held, t.Failed), g.verdict(g.Disk, t.Durable, t.Failed|memoryOnly))
}

// Read collects the replies to one read: digests and objects of the holders of a key, or of
// stand-ins for owners. A replica is covered once its object, or one with an equal digest, is
// known. The read is won with enough covered replicas of each group. Set Needs, and leave the other
// fields zero.
type Read struct {
	Needs
	Asked    Set
	Failed   Set // of Asked
	Covered  Set // of Asked
	Standins Set // of Asked: a stand-in was asked in place of the owner

	known    Set     // their digests are known
	full     Set     // their objects are known
	fetching Set     // their objects were asked for after their digests
	replies  []reply // by place; grows as needed
}

type reply struct {
	digest uint64
	stable uint64 // timestamp of the replica when it was read, 0 = unknown
	object vclock.Object
}

// Ask records that a node was asked.
func (t *Read) Ask(i int) { t.Asked |= 1 << i }

// Replace records that a stand-in was asked in place of an owner that was not asked or has failed,
// or of another stand-in that has failed.
func (t *Read) Replace(i int) {
	t.Asked |= 1 << i
	t.Standins |= 1 << i
	t.Failed &^= 1 << i
}

// Digest records a digest. After the object of the same replica, or after its failure, it changes
// nothing.
func (t *Read) Digest(i int, digest, stable uint64) {
	if !(t.known | t.Failed).Has(i) {
		t.reply(i, reply{digest: digest, stable: stable})
	}
}

// Object records an object with its digest: the empty object and 0 for a key that the replica has
// never seen.
func (t *Read) Object(i int, digest uint64, o vclock.Object, stable uint64) {
	if !(t.full | t.Failed).Has(i) {
		t.full |= 1 << i
		t.fetching &^= 1 << i
		t.reply(i, reply{digest, stable, o})
	}
}

func (t *Read) reply(i int, r reply) {
	t.known |= 1 << i
	if i >= len(t.replies) {
		places := max(i+1, bits.Len64(uint64(t.Owners.In|t.PendingOwners.In)))
		t.replies = append(t.replies, make([]reply, places-len(t.replies))...)
	}
	t.replies[i] = r
	if same := t.Holding(r.digest); same&t.full != 0 {
		t.Covered |= same
	}
}

// Fail takes a replica out of the read, even if its digest was known.
func (t *Read) Fail(i int) {
	if !t.full.Has(i) {
		t.Failed |= 1 << i
		t.known &^= 1 << i
		t.fetching &^= 1 << i
		t.Covered &^= 1 << i
	}
}

// Verdict returns the verdict of both groups together.
func (t *Read) Verdict() Verdict {
	return both(t.of(&t.Owners, 0), t.of(&t.PendingOwners, t.Standins), t.Covered&t.Standins != 0, t.Standins&^t.Failed != 0)
}

// of returns the verdict of one group, in which the excluded places do not count.
func (t *Read) of(g *Group, excluded Set) Verdict {
	v := g.verdict(g.Need, t.Covered&^excluded, t.Failed|excluded)
	if v == Pending && g.verdict(g.Need, t.known&^excluded, 0) == Won && t.Wanted() != 0 {
		return Fetch
	}
	return v
}

// Open returns the nodes from which a reply is still to come.
func (t *Read) Open() Set { return t.Asked&^(t.known|t.Failed) | t.fetching }

// Short returns the groups in which too few nodes were asked for the read to be won.
func (t *Read) Short() Set { return t.short(t.Asked &^ t.Failed) }

// Lacking returns the groups that do not have their quorum yet.
func (t *Read) Lacking() Set { return t.short(t.Covered) }

func (t *Read) short(have Set) Set {
	short := t.Owners.Short(have)
	if t.Covered&t.Standins != 0 {
		return short
	}
	return short | t.PendingOwners.Short(have&^t.Standins)&^t.Standins
}

// Wanted returns one replica for each digest whose object is neither known nor on its way.
func (t *Read) Wanted() (from Set) {
	for i := range (t.known &^ t.Covered).All() {
		if t.Holding(t.replies[i].digest)&(t.fetching|from) == 0 {
			from |= 1 << i
		}
	}
	return from
}

// Fetch records that a replica whose digest is known was asked for its object.
func (t *Read) Fetch(i int) { t.fetching |= 1 << i }

// HasObject reports whether any object is known.
func (t *Read) HasObject() bool { return t.full != 0 }

// Replied returns the number of covered owners, counting stand-ins in their place.
func (t *Read) Replied() int { return (t.Covered & t.Owners.In).Count() }

// Holding returns the replicas that hold exactly the object with this digest. Any other covered
// replica is stale.
func (t *Read) Holding(digest uint64) (all Set) {
	for i := range t.known.All() {
		if t.replies[i].digest == digest {
			all |= 1 << i
		}
	}
	return all
}

// Agreed reports whether all covered replicas hold the same object. A stand-in that keeps nothing
// does not count.
func (t *Read) Agreed() bool {
	all := t.Covered &^ (t.Standins & t.Holding(0))
	return all == 0 || all&^t.Holding(t.replies[all.first()].digest) == 0
}

// Merged merges what the covered replicas hold, without the versions that one of them has forgotten
// because they were deleted and collected everywhere. Another replica may have been read before it
// had forgotten them too: such a read takes as long as the collection, and the delete may have been
// acknowledged before it began.
func (t *Read) Merged() vclock.Object {
	var out vclock.Object
	different := t.different()
	for i := range different.All() {
		out = vclock.Merge(out, t.replies[i].object)
	}
	if different.Count() < 2 || len(out.Siblings) == 0 {
		return out
	}
	for i := range t.Covered.All() {
		// A version of a register may have been written again with another dot. So a replica that
		// has any has not collected it.
		if known := t.ObjectOf(i); !known.IsRegister() {
			out = document.WithoutCollected(out, known, t.replies[i].stable)
		}
	}
	if len(out.Siblings) == 0 {
		return vclock.Object{} // everything was collected
	}
	return out
}

// ObjectOf returns the object of a covered replica.
func (t *Read) ObjectOf(i int) vclock.Object {
	return t.Known(t.replies[i].digest)
}

// different returns one replica for each different object that is known.
func (t *Read) different() (from Set) {
	for i := range t.full.All() {
		if t.Holding(t.replies[i].digest)&from == 0 {
			from |= 1 << i
		}
	}
	return from
}

// Recent reports whether the covered replicas are at least as new as a session: together they know
// all that it has seen, or one of them once did, and may have forgotten what was deleted since.
func (t *Read) Recent(merged vclock.Object, session vclock.Context) bool {
	if merged.Clock.Covers(session.Clock) {
		return true
	}
	for i := range t.Covered.All() {
		if session.Time <= t.replies[i].stable {
			return true
		}
	}
	return false
}

// Known returns the object with a digest, or the empty object if it is unknown.
func (t *Read) Known(digest uint64) vclock.Object {
	if have := t.Holding(digest) & t.full; have != 0 {
		return t.replies[have.first()].object
	}
	return vclock.Object{}
}

// Objects returns all known objects of the replicas, by digest.
func (t *Read) Objects() map[uint64]vclock.Object {
	objects := map[uint64]vclock.Object{}
	for i := range t.full.All() {
		objects[t.replies[i].digest] = t.replies[i].object
	}
	return objects
}
