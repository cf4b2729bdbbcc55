package version

import (
	"math"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// Doubt is a range of times that have passed by one clock, but not by another. Requests fail rather than
// let either clock decide an expiry. The zero value means that the clocks agree.
type Doubt struct {
	// Earliest has passed by all clocks, and Latest by one. Both are in nanoseconds since 1970.
	Earliest uint64
	Latest   uint64
}

// Uncompared is the Doubt of a node that knows no clock but its own.
var Uncompared = Doubt{Earliest: vclock.ExpiryDeleted, Latest: math.MaxUint64}

// DoubtAfter returns the Doubt of a node whose time may be behind by lag.
func DoubtAfter(now time.Time, lag time.Duration) Doubt {
	return Doubt{Earliest: Nanos(now), Latest: Nanos(now) + uint64(lag)}
}

// Exists reports whether the clocks disagree.
func (d Doubt) Exists() bool { return d.Latest > d.Earliest }

// Affects reports whether the clocks disagree on whether a value of an object has expired.
func (d Doubt) Affects(object vclock.Object) bool {
	for i := range object.Siblings {
		s := &object.Siblings[i]
		if !s.Tombstone && s.Expired(d.Latest) && !s.Expired(d.Earliest) {
			return true
		}
	}
	return false
}

// Check returns an error if d affects an object.
func (d Doubt) Check(object vclock.Object) *request.Error {
	if d.Affects(object) {
		return d.refuse("whether the key has expired")
	}
	return nil
}

// refuse returns the error of a request that depends on the time. Another owner may know it.
func (d Doubt) refuse(question string) *request.Error {
	cause := "the clocks that it knows disagree: check NTP on all nodes, and start those that are down; GET /v1/cluster/health says more"
	if d == Uncompared {
		cause = "it has not compared its clock with another node yet: try again, and check that other nodes are reachable"
	}
	e := request.Reject(api.CodeQuorumUnavailable, "this node cannot tell %s, because %s", question, cause)
	e.Retry = request.RetryOnOtherOwner
	return e
}

// checkNewTTL returns an error if the write has a TTL, and the clocks disagree on when that would end.
func (w *Write) checkNewTTL() *request.Error {
	if w.Doubt.Exists() && w.TTL > 0 && w.Value.Expiry == 0 {
		return w.Doubt.refuse("when the TTL would end")
	}
	return nil
}
