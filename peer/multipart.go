package peer

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
)

// MaxPartWait is the longest time for which a request may wait for its parts.
const MaxPartWait = 2500 * time.Millisecond

// Multipart is the payload of a request that has parts in common with requests to other nodes. The
// caller sends each such part to one of them, which copies it to the others. The Handler receives the
// concatenated parts as an ordinary request from the caller.
type Multipart struct {
	Parts []Part

	// Wait is how long the receiver waits for the awaited parts, at most MaxPartWait. After that, the
	// request fails with OutcomeIncomplete.
	Wait time.Duration
}

// Part is a section of a Multipart. A part that no other request contains has only Data.
type Part struct {
	Data []byte

	// ID is the same in all requests that contain the part.
	ID PartID

	// CopyTo lists the nodes to which the receiver sends Data.
	CopyTo []ring.NodeID

	// Awaited means that Data is not sent, because the receiver gets it from another node.
	Awaited bool
}

// PartID identifies a part among those of all nodes.
type PartID [2]uint64

// NewPartID returns a random ID.
func NewPartID() PartID { return PartID{rand.Uint64(), rand.Uint64()} }

// Wire encodes or decodes the payload.
func (m *Multipart) Wire(c *wire.Codec) {
	wire.Int(c, &m.Wait, 0, MaxPartWait)
	wire.List(c, &m.Parts, 2, func(p *Part) {
		copied := len(p.CopyTo) > 0
		c.Bools(&p.Awaited, &copied)
		c.Check(!p.Awaited || !copied, "an awaited part cannot be copied")
		if p.Awaited || copied {
			c.Fixed64(&p.ID[0])
			c.Fixed64(&p.ID[1])
		}
		if copied {
			wire.List(c, &p.CopyTo, 1, func(id *ring.NodeID) { wire.Text(c, id) })
			c.Check(len(p.CopyTo) <= 2*ring.MaxReplicas, "more copies than owners and pending owners")
		}
		if !p.Awaited {
			c.Bytes(&p.Data)
		}
	})
}

// size returns the length of all the data that the parts hold.
func (m *Multipart) size() (bytes int) {
	for i := range m.Parts {
		bytes += len(m.Parts[i].Data)
	}
	return bytes
}

// Join returns the concatenated parts in a new slice.
func (m *Multipart) Join() []byte {
	joined := make([]byte, 0, m.size())
	for i := range m.Parts {
		joined = append(joined, m.Parts[i].Data...)
	}
	return joined
}

// partCopy is the payload of OpPart.
type partCopy struct {
	id   PartID
	data []byte
}

// Wire encodes or decodes the payload.
func (m *partCopy) Wire(c *wire.Codec) {
	c.Fixed64(&m.id[0])
	c.Fixed64(&m.id[1])
	c.Bytes(&m.data)
}

// WriteMultipart is Write for an object that is given in parts, and is not a repair.
func (c *Client) WriteMultipart(ctx context.Context, to ring.NodeID, ringVersion uint64, key ring.Key, object Multipart, sync bool, done func(more bool, err error)) {
	object.Parts = append([]Part{{Data: appendKey(nil, key)}}, object.Parts...)
	r := request{op: OpWrite, flags: flagMultipart, ringVersion: ringVersion, body: wire.Marshal(nil, &object), call: call{onWrite: done}}
	if sync {
		r.flags |= flagSync
	}
	if _, err := c.sendRequest(ctx, to, &r); err != nil {
		done(false, err)
	}
}

// WriteBatchMultipart is Call with OpWriteBatch, for a payload that is given in parts.
func (c *Client) WriteBatchMultipart(ctx context.Context, to ring.NodeID, ringVersion uint64, payload Multipart) ([]byte, error) {
	return c.roundTrip(ctx, to, &request{op: OpWriteBatch, flags: flagMultipart, ringVersion: ringVersion, body: wire.Marshal(nil, &payload)})
}

// copyPart sends a part to the nodes that await it, without blocking. A failure is only logged here,
// because the node that lacks the part reports that to its caller.
func (c *Client) copyPart(p *Part) {
	body := wire.Marshal(nil, &partCopy{id: p.ID, data: p.Data})
	done := func(_ bool, err error) {
		if err != nil {
			c.config.Logger.Debug("cannot copy a part of a request to another node", "error", err)
		}
	}
	for _, to := range p.CopyTo {
		r := request{op: OpPart, body: body, call: call{onWrite: done}}
		if _, err := c.sendRequest(c.ctx, to, &r); err != nil {
			done(false, err)
		}
	}
}
