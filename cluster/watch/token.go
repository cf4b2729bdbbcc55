package watch

import (
	"encoding/base64"
	"encoding/binary"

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
	subject uint64   // a hash of the cluster's ID, the bucket's name and the prefix
	logID   uint64   // see ring.ChangeLog
	region  uint64   // a hash of the only region whose logs are read, or 0 for all
	visited []uint64 // hashes of the regions that have served local reads since region became 0

	// These describe the layout that cursors reflect.
	epoch       uint64
	ringVersion uint64
	revision    uint64
	departures  uint64

	// These cover the time since all logs were last read to their ends.
	vanished  uint64 // the number of former members whose logs were lost
	tolerable uint64 // the lowest tolerableLosses, because a ring may have had fewer than n members

	cursors []cursor // ordered by node
}

// cursor is the position in the log of one node.
type cursor struct {
	node       uint64 // see hashOf
	generation uint64 // see storage.ChangePage
	stamp      uint64 // the states of all entries up to this one have been delivered

	wasMember bool // false while the node is joining
	hasLeft   bool // it is no longer a member, and the rest of its log is still to be read
	isRemote  bool // it is outside position.region
	isLost    bool // entries were missed since all logs were last read to their ends
	isStalled bool // the last read of a key in the next entry did not include the node
}

func hashOf[T ~string](text T) uint64 { return ring.Digest([]byte(text)) }

func (p *position) Wire(c *wire.Codec) {
	c.Fixed64(&p.subject)
	c.Fixed64(&p.logID)
	for _, field := range []*uint64{&p.region, &p.epoch, &p.ringVersion, &p.revision, &p.departures, &p.vanished, &p.tolerable} {
		c.Uvarint(field)
	}
	wire.List(c, &p.visited, 8, c.Fixed64)
	var previous cursor
	wire.List(c, &p.cursors, 11, func(next *cursor) {
		c.Fixed64(&next.node)
		c.Check(next.node > previous.node, "nodes out of order")
		c.Bools(&next.wasMember, &next.hasLeft, &next.isRemote, &next.isLost, &next.isStalled)
		c.Uvarint(&next.generation)
		c.Delta(&next.stamp, previous.stamp)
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
