package watch

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"slices"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

const (
	// tokenVersion is the first byte of a feed's token. Clients keep tokens across upgrades.
	tokenVersion = 1

	checksumLen = 8
)

// position is the content of a feed's resume token. It grants nothing, so it is not signed.
type position struct {
	cluster uint64   // a hash of its ID
	subject uint64   // a hash of the cluster's ID, the bucket's name and the prefix
	logID   uint64   // see ring.ChangeLog
	region  uint64   // a hash of the only region whose logs are read, or 0 for all
	visited []uint64 // hashes of the regions that have served local reads

	// These describe the layout that cursors reflect.
	epoch       uint64
	ringVersion uint64
	revision    uint64
	departures  uint64

	// These cover the time since all logs were last read to their ends.
	lostFormerMembers uint64 // the number of former members whose logs were lost
	maxLostLogs       uint64 // the lowest tolerableLosses, because a ring may have had fewer than n members

	cursors []cursor // ordered by node
}

func hashOf[T ~string](text T) uint64 { return ring.Digest([]byte(text)) }

func (p *position) Wire(c *wire.Codec) {
	c.Fixed64(&p.cluster)
	c.Fixed64(&p.subject)
	c.Fixed64(&p.logID)
	for _, field := range []*uint64{&p.region, &p.epoch, &p.ringVersion, &p.revision, &p.departures, &p.lostFormerMembers, &p.maxLostLogs} {
		c.Uvarint(field)
	}
	wire.List(c, &p.visited, 8, c.Fixed64)
	var previous cursor
	wire.List(c, &p.cursors, 12, func(next *cursor) {
		c.Fixed64(&next.node)
		c.Check(next.node > previous.node, "nodes out of order")
		next.wireState(c)
		c.Uvarint(&next.generation)
		c.Delta(&next.stamp, previous.stamp)
		c.Uvarint(&next.names)
		previous = *next
	})
}

// token encodes the position. Without the checksum, a damaged stamp could skip changes.
func (p *position) token() string {
	encoded := wire.Marshal([]byte{tokenVersion}, p)
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint64(encoded, ring.Digest(encoded)))
}

// parseToken returns the zero position for an invalid token.
func parseToken(token string) (p position) {
	encoded, err := base64.RawURLEncoding.DecodeString(token)
	end := len(encoded) - checksumLen
	if err != nil || end < 0 || binary.BigEndian.Uint64(encoded[end:]) != ring.Digest(encoded[:end]) {
		return position{}
	}
	reader := wire.NewReader(encoded[:end], errMalformed)
	reader.ExpectVersion(tokenVersion)
	if wire.Unmarshal(reader, &p) != nil {
		return position{}
	}
	return p
}

// lostLogs returns how many logs have lost unread entries since all were last read to their ends.
func (p *position) lostLogs() uint64 {
	lost := p.lostFormerMembers
	for _, cursor := range p.cursors {
		if cursor.isLost {
			lost++
		}
	}
	return lost
}

// clearLosses forgets all lost logs.
func (p *position) clearLosses(sets readSets) {
	p.lostFormerMembers = 0
	p.maxLostLogs = p.tolerableLosses(sets)
	for i := range p.cursors {
		p.cursors[i].clearLost()
	}
}

// dropDrainedMembers removes the cursors of former members whose logs were read to their ends. A
// lost log still counts afterwards.
func (p *position) dropDrainedMembers(isAtEnd map[uint64]bool) {
	p.cursors = slices.DeleteFunc(p.cursors, func(c cursor) bool {
		isDrained := c.hasLeft() && isAtEnd[c.node]
		if isDrained && c.isLost {
			p.lostFormerMembers++
		}
		return isDrained
	})
}

// hasLostRegion reports whether a visited region was removed. The consumer relies on its logs to report
// what it lacked, and they never will.
func (p *position) hasLostRegion(layout *ring.Layout) bool {
	return slices.ContainsFunc(p.visited, func(region uint64) bool {
		return !slices.ContainsFunc(layout.Regions(), func(r ring.Region) bool { return hashOf(r.Name) == region })
	})
}

func (p *position) readsRegion(name string) bool { return p.region == 0 || p.region == hashOf(name) }

// tolerableLosses returns how many logs can be lost while every majority of a region's owners still has one.
func (p *position) tolerableLosses(sets readSets) uint64 {
	owners := sets.layout.Owners(0, sets.replicas)
	fewest := sets.replicas
	for _, region := range sets.layout.Regions() {
		if p.readsRegion(region.Name) {
			fewest = min(fewest, len(sets.layout.FilterByRegion(owners, region.Name)))
		}
	}
	return uint64(fewest / 2)
}

// followRing gives each new node a cursor at a stamp, and marks the members that have left. One that has both
// joined and left since the last call is known only from the number of departures, and its log counts as lost.
func (p *position) followRing(sets readSets, stamp uint64) {
	p.maxLostLogs = min(p.maxLostLogs, p.tolerableLosses(sets))
	layout := sets.layout
	if p.ringVersion == layout.Version() {
		return
	}
	previous := map[uint64]cursor{}
	for _, c := range p.cursors {
		previous[c.node] = c
	}

	p.cursors = nil
	for _, member := range layout.AllMembers() {
		c, exists := previous[hashOf(member.ID)]
		if !exists {
			c = newCursor(hashOf(member.ID), stamp, !p.readsRegion(member.Region))
		}
		c.markInRing(layout.IsMember(member.ID))
		p.cursors = append(p.cursors, c)
		delete(previous, c.node)
	}
	for _, c := range previous {
		if c.isMember() {
			p.departures++
		}
		if !c.mustDrain() {
			continue
		}
		c.markFormer()
		if layout.LossAcceptedAt() > p.ringVersion {
			c.markLost() // its log does not name the keys that were lost with it
		}
		p.cursors = append(p.cursors, c)
	}
	slices.SortFunc(p.cursors, func(a, b cursor) int { return cmp.Compare(a.node, b.node) })

	p.lostFormerMembers += layout.Departures() - min(p.departures, layout.Departures())
	p.departures = layout.Departures()
	p.ringVersion = layout.Version()
	p.revision = layout.Revision()
}

// skips reports whether the feed leaves out a log, because it reads only one region.
func (p *position) skips(c *cursor) bool { return c.isRemote() && p.region != 0 }
