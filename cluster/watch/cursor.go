package watch

import "github.com/rondodb/rondo/internal/wire"

// cursor is the position in the log of one node.
type cursor struct {
	node       uint64 // see hashOf
	generation uint64 // see storage.ChangePage
	stamp      uint64 // all entries up to this stamp have been delivered
	names      uint64 // how many keys with the prefix have been delivered from the next entry

	state cursorState

	// These flags are not states: a cursor that is not remote can have either or both, and keeps
	// them when its state changes.
	isLost    bool // entries were missed since all logs were last read to their ends
	isStalled bool // the last read of a key in the next entry did not include the node

	isUnchecked bool // stamp comes from a client's token, and the log has not been read since; not part of a token
}

// cursorState is the relation of a cursor's node to the ring. A cursor is remote until the feed
// includes its log, which it does not while the node is outside position.region. The table has all
// valid states, and the state that follows each event ("-" means unchanged):
//
//	state          the ring lists the node as:                its log is
//	               joining        a member      neither       included
//	joining        -              member        (dropped)     -
//	member         joining        -             former        -
//	former         joining        member        -             -
//	remoteJoining  -              remoteMember  (dropped)     joining
//	remoteMember   remoteJoining  -             (dropped)     member
//
// A former cursor is dropped once its log has been read to its end, or when gossip no longer sees
// its node. In that case the log counts as lost. A reset replaces all cursors.
type cursorState byte

const (
	stateJoining       cursorState = 0
	stateMember        cursorState = memberBit
	stateFormer        cursorState = memberBit | leftBit // the rest of its log is still to be read
	stateRemoteJoining cursorState = remoteBit
	stateRemoteMember  cursorState = remoteBit | memberBit
)

// A token has these bits for each cursor, so they must not change. A forged token can have other
// combinations than the ones above. They are accepted, because they affect only that client's feed.
const (
	memberBit = 1 << iota
	leftBit
	remoteBit
	lostBit
	stalledBit

	stateBits = memberBit | leftBit | remoteBit
)

// newCursor returns the cursor of a node that is new in the ring. A remote one ignores the stamp.
func newCursor(node, stamp uint64, isRemote bool) cursor {
	if isRemote {
		return cursor{node: node, state: stateRemoteJoining}
	}
	return cursor{node: node, state: stateJoining, stamp: stamp}
}

func (c *cursor) hasLeft() bool  { return c.state&leftBit != 0 }
func (c *cursor) isRemote() bool { return c.state&remoteBit != 0 }

// isMember reports whether the last ring that the feed has seen lists the node as a member.
func (c *cursor) isMember() bool { return c.state == stateMember || c.state == stateRemoteMember }

// mustDrain reports whether the feed must read the rest of the log if the node is not in the ring.
// It need not after a canceled join, because the other owners have had a quorum for every write, nor
// if it has never included the log.
func (c *cursor) mustDrain() bool { return c.state == stateMember || c.state == stateFormer }

// markInRing records that the ring lists the node, either as a member or as joining.
func (c *cursor) markInRing(isMember bool) {
	switch {
	case c.isRemote() && isMember:
		c.state = stateRemoteMember
	case c.isRemote():
		c.state = stateRemoteJoining
	case isMember:
		c.state = stateMember
	default:
		c.state = stateJoining
	}
}

func (c *cursor) markFormer()   { c.state = stateFormer }
func (c *cursor) markIncluded() { c.state &^= remoteBit }
func (c *cursor) markLost()     { c.isLost = true }
func (c *cursor) clearLost()    { c.isLost = false }
func (c *cursor) markStalled()  { c.isStalled = true }
func (c *cursor) clearStalled() { c.isStalled = false }

// wireState writes or reads the state and the flags, in one byte.
func (c *cursor) wireState(codec *wire.Codec) {
	if codec.Reading {
		bits := codec.Flags(stateBits | lostBit | stalledBit)
		c.state = cursorState(bits & stateBits)
		c.isLost = bits&lostBit != 0
		c.isStalled = bits&stalledBit != 0
		return
	}
	bits := byte(c.state)
	if c.isLost {
		bits |= lostBit
	}
	if c.isStalled {
		bits |= stalledBit
	}
	codec.Writer.Byte(bits)
}
