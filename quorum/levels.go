package quorum

import (
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// This file turns the consistency levels of a request into the replicas that must answer it.

// readNeeds returns which replicas must answer a read. Like writeNeeds, it sets t.counted.
func (t *target) readNeeds(asked Level) (tally.Needs, *Error) {
	level := t.level(asked, t.bucket.R)
	need := t.needs(level, toRead)
	return need, t.checkLevel("r", asked, level, need.Owners)
}

// writeNeeds returns which replicas must hold a write, and how many of them on disk.
func (t *target) writeNeeds(o WriteOptions) (tally.Needs, *Error) {
	if o.W == None {
		return tally.Needs{}, reject(CodeInvalid, "w must be at least 1")
	}
	w := t.level(o.W, t.bucket.W)
	need := t.needs(w, toWrite)
	if e := t.checkLevel("w", o.W, w, need.Owners); e != nil {
		return need, e
	}
	dw := t.level(o.DW, t.bucket.DW)
	need.Owners.Disk = t.onDisk(dw, w, need.Owners)
	need.PendingOwners.Disk = t.onDisk(dw, w, need.PendingOwners)
	if o.DW == Unset { // the bucket's dw is lowered to w
		return need, nil
	}
	return need, t.checkDurability(dw, w, need.Owners)
}

// level returns the level of a request, or else the bucket's.
func (t *target) level(asked, standard Level) Level {
	switch {
	case asked != Unset:
		return asked
	case t.bucket.Linear: // its settings may spell the majority as a number
		return Quorum
	}
	return standard
}

// needs returns the replicas that a level needs, and sets t.counted.
//
// Pending owners are not needed while they are being filled, so that nothing depends on a joining
// node for as long as that takes. Once all members know that the pending owners have a say, these
// are compared with every owner again, which finds what they missed.
func (t *target) needs(level Level, u use) tally.Needs {
	need := tally.Needs{Owners: t.groupFor(level, u, tally.First(t.n), t.layout.Regions())}
	t.counted = need.Owners.In
	need.PendingOwners.In = t.next
	if t.next != 0 && t.layout.Phase() == ring.Joint {
		pending := t.groupFor(level, u, t.next, t.layout.PendingRegions())
		pending.Need = min(pending.Need, pending.In.Count())
		need.PendingOwners = pending
	}
	return need
}

// groupFor returns which of some owners, who are in these regions, count for a level, and how many
// of them are needed. With one region, all of them count.
func (t *target) groupFor(level Level, u use, owners tally.Set, regions []ring.Region) tally.Group {
	var g tally.Group
	switch {
	case len(regions) == 1, level == 1 && u == toRead:
		g.In = owners
	case level == LocalQuorum && u == toRead:
		g.In = t.inRegion(owners, ring.ReadRegion(regions, t.region))
	case level.isRegional():
		g.In = t.inRegion(owners, ring.WriteRegion(regions, t.region))
	default:
		return t.primaryGroup(level, owners, regions)
	}
	g.Need = level.Count(g.In.Count())
	return g
}

// primaryGroup is groupFor for the levels that count the owners in all primary regions.
func (t *target) primaryGroup(level Level, owners tally.Set, regions []ring.Region) tally.Group {
	var g tally.Group
	for i, region := range regions {
		if region.ReadReplica {
			break // they come last
		}
		in := t.inRegion(owners, region.Name)
		g.In |= in
		if level == EachQuorum {
			g.Regions[i] = in
			g.Need += in.Majority()
		}
	}
	if level != EachQuorum {
		g.Need = level.Count(g.In.Count())
	}
	return g
}

// isRegional reports whether a write with this level counts the replicas of one region only. Numbers
// do, like n itself, so that r+w>n keeps its meaning within a region when another one is added.
func (l Level) isRegional() bool {
	return l == LocalQuorum || l > 1
}

// SpansRegions reports whether requests that use the bucket's levels wait for other regions, if there
// are several primary ones.
func (b *Bucket) SpansRegions() bool {
	spans := func(l Level) bool { return l == Quorum || l == EachQuorum || l == All }
	return b.Linear || spans(b.R) || spans(b.W)
}

// inRegion returns those of some holders that are in a region.
func (t *target) inRegion(holders tally.Set, region string) (in tally.Set) {
	for i := range holders.All() {
		if t.layout.RegionOf(t.holders[i]) == region {
			in |= 1 << i
		}
	}
	return in
}

// onDisk returns how many replicas of the group of a write must sync it, at most all that it needs.
func (t *target) onDisk(dw, w Level, g tally.Group) int {
	if t.hasRegions() && syncsEveryRegion(dw, w) {
		return g.Need // a smaller count could leave the majority of some region without a sync
	}
	return min(dw.Count(g.In.Count()), g.Need)
}

// syncsEveryRegion reports whether a write must be on the disks of a majority in each primary region.
func syncsEveryRegion(dw, w Level) bool {
	switch w {
	case EachQuorum:
		return dw == Quorum || dw == LocalQuorum || dw == EachQuorum
	case All:
		return dw == LocalQuorum || dw == EachQuorum
	}
	return false
}

// checkLevel returns an error with the arithmetic if a group has fewer replicas than it needs. The
// level is the one that was asked for or, if that is Unset, the bucket's.
func (t *target) checkLevel(name string, asked, level Level, g tally.Group) *Error {
	n := g.In.Count()
	if g.Need <= n {
		return nil
	}
	e := &Error{Code: CodeInvalid, Outcome: NotApplied, N: n, Required: g.Need}
	e.Detail = fmt.Sprintf("%s=%v cannot be met: the key has n=%d replicas", name, level, n)
	if asked == Unset {
		e.Code = CodeUnavailable
		e.Detail = "the bucket's " + e.Detail
	}
	if n < t.bucket.N {
		where := "the ring"
		if len(t.layout.Regions()) > 1 {
			where = "region " + t.regionNames(g.In)
		}
		e.Detail += fmt.Sprintf(", because %s has %d members (the bucket's n is %d)", where, n, t.bucket.N)
	}
	return e
}

// checkDurability returns an error if the replicas that a write waits for cannot meet the dw that
// its request names.
func (t *target) checkDurability(dw, w Level, held tally.Group) *Error {
	synced := tally.Group{In: held.In, Need: dw.Count(held.In.Count())}
	if dw < 0 && dw != None { // a word says which replicas count
		synced = t.groupFor(dw, toWrite, tally.First(t.n), t.layout.Regions())
	}
	if e := t.checkLevel("dw", dw, dw, synced); e != nil {
		return e
	}
	e := &Error{Code: CodeInvalid, Outcome: NotApplied, N: held.In.Count(), Required: held.Need}
	sameReplicas := synced.In == held.In && (synced.Regions[1] == 0 || synced.Regions == held.Regions)
	switch {
	case synced.Need > held.Need:
		e.Detail = fmt.Sprintf("dw=%d is more than w=%d: only acknowledged writes can be counted as synced", synced.Need, held.Need)
	case !sameReplicas && !syncsEveryRegion(dw, w):
		e.Detail = fmt.Sprintf("dw=%v and w=%v count replicas in different regions: give dw the same level as w, or a number", dw, w)
	default:
		return nil
	}
	return e
}

// precedingRead returns the options of a read that finds what a write replaces or changes. It asks a
// majority of the replicas that the write counts or, if that is fewer, as many as the write needs.
func (t *target) precedingRead(need tally.Needs, o *WriteOptions) ReadOptions {
	read := ReadOptions{R: t.majorityLevel(o), Sloppy: o.Sloppy, region: ring.WriteRegion(t.layout.Regions(), t.region)}
	if need.Owners.Need < need.Owners.In.Majority() {
		read.R = Level(need.Owners.Need)
	}
	return read
}

// majorityLevel returns the level of a read from a majority of the replicas that a write counts.
func (t *target) majorityLevel(o *WriteOptions) Level {
	switch w := t.level(o.W, t.bucket.W); {
	case len(t.layout.Regions()) == 1:
		return Quorum
	case w.isRegional(), w == 1: // w=one must not wait for more regions than w=local
		return LocalQuorum
	case w == EachQuorum, w == All:
		return EachQuorum
	}
	return Quorum
}

// hasRegions reports whether there are several regions, or will be after the ring change.
func (t *target) hasRegions() bool {
	return len(t.layout.Regions()) > 1 || len(t.layout.PendingRegions()) > 1
}

// regionNames lists the regions of some holders for a message.
func (t *target) regionNames(holders tally.Set) string {
	var names []string
	for i := range holders.All() {
		names = append(names, t.layout.RegionOf(t.holders[i]))
	}
	slices.Sort(names)
	return humanize.AndList(slices.Compact(names))
}

// shortfall is the part of what an operation needs that too few replicas have done.
type shortfall struct {
	in      tally.Set
	need    int
	pending bool   // in are pending owners
	where   string // " in eu", or "" if there is one region
}

// shortfall returns the first group, or region of a group, of which too few are in have. If enough
// are, it returns the owners.
func (t *target) shortfall(need tally.Needs, have tally.Set) shortfall {
	g := need.Owners
	pending := g.Short(have) == 0 && need.PendingOwners.Short(have) != 0
	if pending {
		g = need.PendingOwners
	}
	s := shortfall{in: g.In, need: g.Need, pending: pending}
	for _, region := range g.Regions {
		if region&g.Short(have) != 0 {
			s.in = region
			s.need = region.Majority()
			break
		}
	}
	if t.hasRegions() {
		s.where = " in " + t.regionNames(s.in)
	}
	return s
}

// count returns how many of the replicas in question are in a set.
func (s shortfall) count(set tally.Set) int { return (s.in & set).Count() }

// replicas describes the replicas in question for a message.
func (s shortfall) replicas() string {
	if s.pending {
		return pendingOwners + s.where
	}
	return "replicas" + s.where
}

// regionAdvice says what still works if a request fails because another region is unreachable, and
// is "" if the replicas that it lacks are all in this node's region.
func (t *target) regionAdvice(s shortfall, u use) string {
	own, known := ring.FindRegion(t.layout.Regions(), t.region)
	switch {
	case !known || s.in&^t.inRegion(s.in, own.Name) == 0:
		return ""
	case own.ReadReplica && (u != toRead || t.bucket.Linear):
		return fmt.Sprintf("; region %s is a read replica, and this request needs a primary region", own.Name)
	case own.ReadReplica:
		return fmt.Sprintf("; region %s is a read replica: consistency=local reads from it without a primary region, but may return stale data", own.Name)
	case t.bucket.Linear:
		return ""
	}
	return fmt.Sprintf("; consistency=local needs only region %s", own.Name)
}
