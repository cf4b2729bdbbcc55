package antientropy

import (
	"cmp"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// This file defines the messages of an exchange. Each Wire method both encodes and decodes, depending
// on the codec. The number passed to wire.List is the minimum encoded size of one element, which
// bounds the memory that a malformed message can allocate.

// maxMessageBytes is a soft limit on the size of a message. A single object, or the objects that share
// a token, may exceed it. The hard limit is the frame size of the peer protocol.
const maxMessageBytes = 1 << 20

// Approximate encoding overheads in bytes, used to keep messages within their size limit.
const (
	innerNodeOverhead = 16 // per innerNode, in addition to its child hashes
	objectOverhead    = 12 // per object, in addition to objectSize
	forgetOverhead    = 20 // per entry of pushRequest.forget, in addition to its key
)

// objectSize returns the bytes of a key and its encoded object.
func objectSize(key ring.Key, object []byte) int {
	return len(key.Bucket) + len(key.Name) + len(object)
}

// rootsRequest asks which groups have a different root hash on the responder.
type rootsRequest struct {
	// If end is not 0, groups contains every group that the initiator wants to compare in the
	// partitions [first, end), and the responder adds any others that it has in that range.
	first int
	end   int

	groups []groupRoot // sorted
}

// groupRoot is one node's summary of a replica group.
type groupRoot struct {
	group      ring.ReplicaGroup
	root       uint64 // root hash; 0 if the group is empty
	collected  uint64 // storage.Timestamps.Collected
	stable     uint64 // storage.Timestamps.Stable; only in requests
	unverified bool   // see rootsResponse.unverified; only in responses
	recovering bool   // see rootsResponse.recovering; only in responses
}

func (m *rootsRequest) Wire(c *wire.Codec) {
	wire.Int(c, &m.first, 0, ring.MaxPartitions)
	wire.Int(c, &m.end, 0, ring.MaxPartitions)

	var sorted message.GroupListCodec
	var previousCollected uint64
	wire.List(c, &m.groups, 2+8+2, func(g *groupRoot) {
		sorted.WireNext(c, &g.group)
		c.Fixed64(&g.root)
		c.Delta(&g.collected, previousCollected) // usually the same for all groups
		c.Delta(&g.stable, g.collected)
		previousCollected = g.collected
	})
}

// rootsResponse is the response to a rootsRequest. The bitmaps and collected are indexed like
// rootsRequest.groups.
type rootsResponse struct {
	differ bitmap // groups whose root hashes differ

	// unverified marks the groups whose tree the responder is rebuilding. Equal hashes prove nothing
	// for them.
	unverified bitmap

	// recovering marks the groups that the responder does not serve. It pulls their missing
	// objects in its own exchanges.
	recovering bitmap

	// collected is the responder's collected timestamp if that exceeds the initiator's stable
	// timestamp, and 0 otherwise. See recovery.detectRollback.
	collected []uint64

	// extraGroups lists the shared groups in the requested partitions that the request omitted.
	extraGroups []groupRoot
}

func newRootsResponse(groups int) rootsResponse {
	return rootsResponse{
		differ:     newBitmap(groups),
		unverified: newBitmap(groups),
		recovering: newBitmap(groups),
		collected:  make([]uint64, groups),
	}
}

func (m *rootsResponse) Wire(c *wire.Codec) {
	m.differ.wire(c, len(m.collected))
	m.unverified.wire(c, len(m.collected))
	m.recovering.wire(c, len(m.collected))
	wireSparse(c, m.collected)

	var sorted message.GroupListCodec
	wire.List(c, &m.extraGroups, 2+8+1+1, func(g *groupRoot) {
		sorted.WireNext(c, &g.group)
		c.Fixed64(&g.root)
		c.Uvarint(&g.collected)
		c.Bools(&g.unverified, &g.recovering)
	})
}

// nodesRequest asks which children of some inner nodes have a different hash on the responder.
type nodesRequest struct{ nodes []innerNode }

// innerNode is an inner node of a Merkle tree with the hashes of its children.
type innerNode struct {
	group    ring.ReplicaGroup
	level    int // 0 is the root
	node     int // index within the level
	children []uint64
}

// maxLevels is the number of inner levels of the largest possible tree.
const maxLevels = (ring.LeafBits + maxFanoutBits - 1) / maxFanoutBits

func (m *nodesRequest) Wire(c *wire.Codec) {
	wire.List(c, &m.nodes, 2+1+1+1, func(n *innerNode) {
		message.WireReplicaGroup(c, &n.group)
		wire.Int(c, &n.level, 0, maxLevels-1)
		wire.Int(c, &n.node, 0, ring.Leaves-1)

		fanout := len(n.children)
		wire.Int(c, &fanout, 0, 1<<maxFanoutBits)
		if c.Reading {
			n.children = make([]uint64, fanout)
		}
		wireSparse(c, n.children)
	})
}

// nodesResponse is the response to a nodesRequest.
type nodesResponse struct {
	requested  []innerNode // the request, which determines the sizes of the bitmaps; not encoded
	differ     []bitmap    // for each requested node, the children that differ
	unverified bitmap      // requested nodes whose tree the responder is rebuilding
}

func newNodesResponse(requested []innerNode) nodesResponse {
	differ := make([]bitmap, len(requested))
	for i, node := range requested {
		differ[i] = newBitmap(len(node.children))
	}
	return nodesResponse{requested: requested, differ: differ, unverified: newBitmap(len(requested))}
}

func (m *nodesResponse) Wire(c *wire.Codec) {
	m.unverified.wire(c, len(m.requested))
	for i, node := range m.requested {
		m.differ[i].wire(c, len(node.children))
	}
}

// objectDigest identifies one state of one object without its key. If two keys share a token, their
// digests tell them apart.
type objectDigest struct {
	token  uint64
	digest uint64
}

// objectDigestBytes is the encoded size of an objectDigest.
const objectDigestBytes = 16

// listsRequest lists the initiator's objects in some leaves, and asks for the differences.
type listsRequest struct {
	// budget limits the bytes of objects in the response. Only the first object, and objects that
	// share a token with the preceding one, may exceed it. With a budget of 0, the responder returns
	// no objects and only reports which ones it wants.
	budget int

	items []listItem
}

// listItem lists the initiator's objects in one leaf, or in a token range within one.
type listItem struct {
	group   ring.ReplicaGroup
	leaf    int            // numbered across the whole ring
	from    uint64         // first token
	to      uint64         // last token, inclusive
	digests []objectDigest // in token order
}

func (m *listsRequest) Wire(c *wire.Codec) {
	wire.Int(c, &m.budget, 0, maxMessageBytes)
	wire.List(c, &m.items, 2+1+1+1, func(item *listItem) {
		message.WireReplicaGroup(c, &item.group)
		wire.Int(c, &item.leaf, 0, ring.Leaves-1)

		// The token range is encoded only if it is not the whole leaf.
		leafFirst, leafLast := ring.LeafTokens(item.leaf)
		isSubrange := item.from != leafFirst || item.to != leafLast
		c.Bools(&isSubrange)
		if isSubrange {
			c.Fixed64(&item.from)
			c.Fixed64(&item.to)
			c.Check(item.from != leafFirst || item.to != leafLast, "subrange covers the whole leaf")
		} else if c.Reading {
			item.from = leafFirst
			item.to = leafLast
		}
		c.Check(leafFirst <= item.from && item.from <= item.to && item.to <= leafLast, "token range outside its leaf")

		previousToken := item.from
		wire.List(c, &item.digests, objectDigestBytes, func(d *objectDigest) {
			c.Fixed64(&d.token)
			c.Fixed64(&d.digest)
			c.Check(d.token >= previousToken && d.token <= item.to, "tokens out of order")
			previousToken = d.token
		})
	})
}

// listsResponse is the response to a listsRequest. If the budget runs out, it covers only a prefix of
// the items, the last of them possibly in part, and the initiator must request the rest again.
type listsResponse struct {
	requested []listItem // the request, against which the response is validated; not encoded
	items     []itemDiff
}

// itemDiff is the difference between a listItem and the responder's objects in the same range.
type itemDiff struct {
	// damaged is true if the responder's leaf is unreadable or does not match its hash. The absence
	// of an object then proves nothing.
	damaged   bool
	readError string // set if damaged because of a read error

	partial bool   // only the tokens below resume were compared
	resume  uint64 // the first token that was not compared

	// wanted holds the ascending indexes into listItem.digests of the objects that the responder
	// lacks, or has in a different state.
	wanted []int

	// objects holds the objects that the initiator lacks, or has in a different state, in token order.
	objects []message.Object
}

func (m *listsResponse) Wire(c *wire.Codec) {
	i := -1
	wire.List(c, &m.items, 3, func(diff *itemDiff) {
		i++
		if i == len(m.requested) {
			c.Fail("more items than requested")
			return
		}
		item := m.requested[i]

		c.Bools(&diff.damaged, &diff.partial)
		if diff.damaged {
			message.WireErrorText(c, &diff.readError)
		}
		if diff.partial {
			c.Fixed64(&diff.resume)
			c.Check(diff.resume >= item.from && diff.resume <= item.to, "resume token outside the item")
			isLast := i == len(m.items)-1
			madeProgress := i > 0 || diff.resume > item.from
			c.Check(isLast && madeProgress, "partial item is not the last one, or makes no progress")
		}

		minIndex := 0
		wire.List(c, &diff.wanted, 1, func(index *int) {
			wire.Int(c, index, minIndex, len(item.digests)-1)
			minIndex = *index + 1
		})
		wire.List(c, &diff.objects, 3, func(object *message.Object) {
			object.Wire(c)
			token := object.Key.Token
			c.Check(token >= item.from && token <= item.to, "object outside the item")
			c.Check(!diff.partial || token < diff.resume, "object at or after the resume token")
		})
	})
	c.Check(len(m.items) > 0 || len(m.requested) == 0, "no items in response")
}

// pushRequest sends objects to the responder, and tells it which of its objects to remove.
type pushRequest struct {
	objects []pushEntry // to merge
	forget  []pushEntry // to remove, because the initiator has proved that they were garbage collected
}

// pushEntry is one entry of a pushRequest.
type pushEntry struct {
	n          int // replica count of the bucket; together with the token, it determines the group
	key        ring.Key
	object     []byte // encoded only in pushRequest.objects
	digest     uint64 // encoded only in pushRequest.forget
	groupIndex int    // index into the initiator's exchange.groups; not encoded
}

func (m *pushRequest) Wire(c *wire.Codec) {
	wire.List(c, &m.objects, 1+2+1, func(entry *pushEntry) {
		wire.Int(c, &entry.n, 1, ring.MaxReplicas)
		message.WireKey(c, &entry.key)
		c.Bytes(&entry.object)
	})
	wire.List(c, &m.forget, 1+2+8, func(entry *pushEntry) {
		wire.Int(c, &entry.n, 1, ring.MaxReplicas)
		message.WireKey(c, &entry.key)
		c.Fixed64(&entry.digest)
	})
}

// pushOutcome is the result of one pushEntry.
type pushOutcome uint8

const (
	pushApplied   pushOutcome = iota // the object was durably merged, or removed
	pushCollected                    // not merged: the responder has garbage collected all its versions
	pushChanged                      // not removed: the responder now has a different state, or none
	pushFailed                       // see pushResponse.firstError
	numPushOutcomes
)

// pushResponse is the response to a pushRequest.
type pushResponse struct {
	objects    []pushOutcome // indexed like pushRequest.objects
	forget     []pushOutcome // indexed like pushRequest.forget
	firstError string        // error of the first entry with the outcome pushFailed
}

func newPushResponse(request *pushRequest) pushResponse {
	return pushResponse{
		objects: make([]pushOutcome, len(request.objects)),
		forget:  make([]pushOutcome, len(request.forget)),
	}
}

// fail sets an outcome to pushFailed, and keeps err if it is the first error.
func (m *pushResponse) fail(outcome *pushOutcome, err error) {
	*outcome = pushFailed
	m.firstError = cmp.Or(m.firstError, err.Error())
}

func (m *pushResponse) Wire(c *wire.Codec) {
	for i := range m.objects {
		wire.Int(c, &m.objects[i], 0, numPushOutcomes-1)
	}
	for i := range m.forget {
		wire.Int(c, &m.forget[i], 0, numPushOutcomes-1)
	}
	message.WireErrorText(c, &m.firstError)
}

// offerRequest sends objects of a removed node to an owner.
type offerRequest struct{ objects []message.Object }

func (m *offerRequest) Wire(c *wire.Codec) {
	wire.List(c, &m.objects, 3, func(object *message.Object) { object.Wire(c) })
}

// offerResponse holds one result for each object of an offerRequest. It must already have that length
// when it is decoded.
type offerResponse []offerResult

// offerResult is the result for one object. The zero value means that it was durably merged.
type offerResult struct {
	declined   bool         // nothing was stored, and the sender must give up the object
	unresolved []vclock.Dot // set only if declined; see storage.UnsafeMergeError
	failure    string       // why the sender must keep the object and retry
}

func (m *offerResponse) Wire(c *wire.Codec) {
	for i := range *m {
		result := &(*m)[i]
		c.Bools(&result.declined)
		if !result.declined {
			message.WireErrorText(c, &result.failure)
			continue
		}
		wire.List(c, &result.unresolved, 8+1, func(dot *vclock.Dot) {
			c.Fixed64((*uint64)(&dot.Actor))
			c.Uvarint(&dot.Counter)
		})
	}
}

// timestampsRequest asks for the garbage collection timestamps of groups that the initiator does
// not serve yet.
type timestampsRequest struct{ groups []ring.ReplicaGroup }

func (m *timestampsRequest) Wire(c *wire.Codec) {
	var sorted message.GroupListCodec
	wire.List(c, &m.groups, 2, func(group *ring.ReplicaGroup) { sorted.WireNext(c, group) })
}

// timestampsResponse is the response to a timestampsRequest, indexed like its groups.
type timestampsResponse struct {
	timestamps []storage.Timestamps // only Closed and Collected are encoded
	recovering bitmap               // groups that the responder does not serve either
	restored   bool                 // the responder's store was restored from a backup
}

func newTimestampsResponse(groups int) timestampsResponse {
	return timestampsResponse{timestamps: make([]storage.Timestamps, groups), recovering: newBitmap(groups)}
}

func (m *timestampsResponse) Wire(c *wire.Codec) {
	m.recovering.wire(c, len(m.timestamps))
	c.Bools(&m.restored)

	var previous storage.Timestamps
	for i := range m.timestamps {
		current := &m.timestamps[i]
		c.Delta(&current.Closed, previous.Closed) // usually the same for all groups
		c.Delta(&current.Collected, previous.Collected)
		previous = *current
	}
}

// bitmap is a fixed-size set of indexes.
type bitmap []byte

func newBitmap(n int) bitmap    { return make(bitmap, (n+7)/8) }
func (b bitmap) set(i int)      { b[i/8] |= 1 << (i % 8) }
func (b bitmap) has(i int) bool { return b[i/8]&(1<<(i%8)) != 0 }

// wire encodes or decodes a bitmap of n bits.
func (b *bitmap) wire(c *wire.Codec, n int) {
	c.Raw((*[]byte)(b), (n+7)/8)
	c.Check(n%8 == 0 || c.Err() != nil || (*b)[n/8]>>(n%8) == 0, "padding bits are set")
}

// wireSparse encodes or decodes a list of mostly zero numbers, as a bitmap followed by the non-zero
// ones. The length is not encoded, so list must already have it when decoding.
func wireSparse(c *wire.Codec, list []uint64) {
	nonZero := newBitmap(len(list))
	for i, value := range list {
		if value != 0 {
			nonZero.set(i)
		}
	}
	nonZero.wire(c, len(list))
	if c.Err() != nil {
		return
	}

	for i := range list {
		if nonZero.has(i) {
			c.Fixed64(&list[i])
			c.Check(list[i] != 0, "zero value marked as non-zero")
		}
	}
}
