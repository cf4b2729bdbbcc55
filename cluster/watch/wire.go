package watch

import (
	"errors"
	"time"

	"github.com/rondodb/rondo/internal/wire"
)

// wireVersion is the first byte of each message.
const wireVersion = 1

var errMalformed = errors.New("malformed watch message")

// pollRequest asks a node for the changes in some buckets.
type pollRequest struct {
	hold    time.Duration // how long the source may wait for a change; 0 asks for a response at once
	buckets []logPosition
}

// logPosition is how far a hub has read the change log of one bucket on one node.
type logPosition struct {
	bucket string
	logID  uint64     // 0 before the first response
	next   uint64     // the first sequence number that has not been received
	scope  OwnerScope // identifies the hub's topic; not sent

	// prefixes selects the keys that end the hold. The response includes all other keys too.
	prefixes prefixSet
}

// Wire encodes or decodes the request.
func (r *pollRequest) Wire(c *wire.Codec) {
	wireDuration(c, &r.hold)
	wire.List(c, &r.buckets, 4, func(p *logPosition) {
		wire.Text(c, &p.bucket)
		c.Uvarint(&p.logID)
		c.Uvarint(&p.next)
		wire.List(c, (*[]string)(&p.prefixes), 1, func(prefix *string) { wire.Text(c, prefix) })
	})
}

// pollResponse has the changes for each bucket of a pollRequest, in the same order.
type pollResponse struct {
	more    bool          // the response was cut at its size limit, so the hub should poll again at once
	heldFor time.Duration // the logs were read at least this long after the request arrived
	buckets []bucketChanges
}

// bucketChanges is a part of the change log of one bucket.
type bucketChanges struct {
	complete bool   // no change is missing since the requested position
	logID    uint64 // with next: the position for the next request
	next     uint64
	keys     []string
}

// Wire encodes or decodes the response.
func (r *pollResponse) Wire(c *wire.Codec) {
	c.Bools(&r.more)
	wireDuration(c, &r.heldFor)
	wire.List(c, &r.buckets, 4, func(changes *bucketChanges) {
		c.Bools(&changes.complete)
		c.Uvarint(&changes.logID)
		c.Uvarint(&changes.next)
		wire.List(c, &changes.keys, 1, func(key *string) { wire.Text(c, key) })
	})
}

// wireDuration encodes or decodes a duration from 0 to maxHold, rounded down to microseconds.
func wireDuration(c *wire.Codec, d *time.Duration) {
	microseconds := uint64(d.Microseconds())
	c.Uvarint(&microseconds)
	if c.Reading {
		*d = time.Duration(min(microseconds, uint64(maxHold.Microseconds()))) * time.Microsecond
	}
}
