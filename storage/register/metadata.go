package register

import (
	"errors"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/storage/vclock"
)

// The limits of the request history. Every version carries the whole history, so they also bound the
// cost of a write to a hot key.
const (
	// A request is remembered for at least retention, unless there are more than maxRequests or its
	// client sends another. The newest minRequests are remembered until the key is deleted and garbage
	// collected.
	retention   = uint64(time.Minute)
	minRequests = 64
	maxRequests = 1024

	// The value that a request has produced is kept for retention, if it has at most maxKeptValue bytes
	// and all kept values together have at most maxKeptValues.
	maxKeptValue  = 1 << 10
	maxKeptValues = 64 << 10

	// futureTolerance is how far an ID may be in the future before it counts as coming from a fast clock.
	futureTolerance = uint64(10 * time.Millisecond)
)

// maxMarks is the number of ballots for which a register remembers the last change.
const maxMarks = 3

// metadata is the history that a register stores in vclock.Sibling.Metadata. It lets a leader detect
// retried requests, and lets a preempted leader learn whether its proposal was committed. Times are in
// nanoseconds since 1970.
type metadata struct {
	// marks holds the last change with each of the latest ballots, newest first. A tombstone that only
	// commits a read, or carries a lock, is not a change.
	marks []ChangeMark

	// evictedUpTo is the time of the newest ID that was dropped from requests, or that a restored value
	// may include. It is compared only with the times in other IDs, so no clock skew can cause an evicted
	// request to be applied twice.
	evictedUpTo uint64

	// collectedUpTo is the time up to which the key may have had requests before it was last garbage
	// collected.
	collectedUpTo uint64

	// requests holds the latest request of each client, newest ID first.
	requests []completedRequest
}

// completedRequest is a request that has changed the register, and its result.
type completedRequest struct {
	ID
	revision uint64 // of the version that it produced
	expiry   uint64 // of that version
	value    []byte // of that version, as JSON; empty if it is not kept
}

var errCorruptMetadata = errors.New("the metadata of a register is corrupt")

func (m *metadata) Wire(c *wire.Codec) {
	wire.List(c, &m.marks, 16, func(mark *ChangeMark) {
		c.Fixed64((*uint64)(&mark.ballot))
		c.Fixed64(&mark.revision)
	})
	c.Uvarint(&m.evictedUpTo)
	c.Uvarint(&m.collectedUpTo)
	wire.List(c, &m.requests, IDLen+10, func(r *completedRequest) {
		c.Fixed64(&r.client)
		c.Fixed64(&r.uuid[0])
		c.Fixed64(&r.uuid[1])
		c.Fixed64(&r.revision)
		c.Uvarint(&r.expiry)
		c.Bytes(&r.value)
	})
}

// metadataOf decodes the metadata of a version. The result points into the version's bytes.
func metadataOf(s *vclock.Sibling) (n metadata, err error) {
	err = wire.Unmarshal(wire.NewReader(s.Metadata, errCorruptMetadata), &n)
	return n, err
}

func (m *metadata) encode() []byte {
	return wire.Marshal(make([]byte, 0, 64+48*len(m.requests)), m)
}

// addMark records the latest change with a ballot.
func (m *metadata) addMark(mark ChangeMark) {
	if len(m.marks) > 0 && m.marks[0].ballot == mark.ballot {
		m.marks[0] = mark
		return
	}
	m.marks = slices.Insert(m.marks[:min(len(m.marks), maxMarks-1)], 0, mark)
}

// lastChange returns the revision of the last change. It is 0 if there is none, or if other owners may
// already have garbage collected a tombstone with it. after is as for ApplyChange.
func (m *metadata) lastChange(after uint64) uint64 {
	if len(m.marks) == 0 || m.marks[0].revision+vclock.MinRegisterTombstoneAge <= after {
		return 0
	}
	return m.marks[0].revision
}

// findRequest returns the earlier request with an ID. It returns nil if there certainly was none and
// there is room to remember a new one. Its errors are ErrForgotten and ErrAhead.
func (m *metadata) findRequest(id ID, wallClock uint64) (*completedRequest, error) {
	for i := range m.requests {
		previous := &m.requests[i]
		switch {
		case previous.client != id.client:
			continue
		case previous.ID == id:
			return previous, nil
		case id.compare(previous.ID) < 0: // the client has since sent a later request
			return nil, ErrForgotten
		case !previous.isFromFuture(wallClock) && m.exceedsFutureIDQuota(id, wallClock):
			return nil, ErrAhead
		}
		return nil, nil
	}

	// collectedUpTo derives from the stable timestamp, which stays in the future if all clocks once were.
	collectedUpTo := min(m.collectedUpTo, saturatingSub(wallClock, vclock.MinRegisterTombstoneAge))
	if id.minRevision() <= max(m.evictedUpTo, collectedUpTo) {
		return nil, ErrForgotten
	}
	if m.exceedsFutureIDQuota(id, wallClock) {
		return nil, ErrAhead
	}
	return nil, nil
}

// exceedsFutureIDQuota reports whether an ID comes from a fast clock, and such IDs already fill
// half of the history. If one of them were evicted, evictedUpTo would be in the future, and all
// clients with correct clocks would be rejected.
func (m *metadata) exceedsFutureIDQuota(id ID, wallClock uint64) bool {
	const maxFutureRequests = maxRequests / 2
	if id.minRevision() > wallClock+uint64(MaxAhead) {
		return false // the coordinator has accepted the ID, so it is this node's clock that is slow
	}
	isFull := len(m.requests) >= maxFutureRequests && m.requests[maxFutureRequests-1].isFromFuture(wallClock)
	return isFull && id.isFromFuture(wallClock)
}

func (id ID) isFromFuture(wallClock uint64) bool {
	return id.minRevision() > wallClock+futureTolerance
}

// addRequest adds a request to the history, replacing the previous one of its client.
func (m *metadata) addRequest(r completedRequest) {
	m.requests = slices.DeleteFunc(m.requests, func(old completedRequest) bool { return old.client == r.client })
	i, _ := slices.BinarySearchFunc(m.requests, r, func(a, b completedRequest) int { return b.compare(a.ID) })
	m.requests = slices.Insert(m.requests, i, r)
}

// trim drops what no longer has to be remembered. It evicts the oldest IDs first, so that requests in
// flight are not mistaken for forgotten ones. A deleted key keeps none of its values.
func (m *metadata) trim(wallClock uint64, deleted bool) {
	cutoff := saturatingSub(wallClock, retention)
	for len(m.requests) > minRequests {
		oldest := m.requests[len(m.requests)-1]
		if len(m.requests) <= maxRequests && oldest.revision >= cutoff {
			break
		}
		m.evictedUpTo = max(m.evictedUpTo, oldest.minRevision())
		m.requests = m.requests[:len(m.requests)-1]
	}

	valueBytes := 0
	for i := range m.requests {
		r := &m.requests[i]
		valueBytes += len(r.value)
		if deleted || r.revision < cutoff || valueBytes > maxKeptValues {
			r.value = nil
		}
	}
}

// saturatingSub returns a − b, or 0 if that would be negative.
func saturatingSub(a, b uint64) uint64 { return a - min(a, b) }
