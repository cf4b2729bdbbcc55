//go:build system

package faults

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// halves is a cluster of five nodes, two of which will become unavailable, and keys that are owned
// by these two and one other node.
type halves struct {
	*cluster
	away, rest []*proc.Process
	keys       []string
}

func newHalves(c *cluster) *halves {
	c.enableRepair("hints") // only hinted handoff repairs the replicas
	c.start()
	h := &halves{cluster: c, away: c.nodes[3:], rest: c.nodes[:3]}
	h.keys = h.keysOwnedBy("key", 30, h.away...)
	return h
}

// awaitFailureDetected waits until the others have declared the two unavailable nodes dead. Until
// then they might just be slow.
func (h *halves) awaitFailureDetected() {
	h.t.Helper()
	h.awaitDead(h.away, h.rest)
}

// checkStrictRejected checks that every strict read and write of the keys fails fast and is not
// applied.
func (h *halves) checkStrictRejected() {
	h.t.Helper()
	for i, key := range h.keys {
		one := h.clientFor(h.rest[i%len(h.rest)])
		_, err := one.With(client.Options{W: "quorum", Sloppy: new(false)}).Put(h.t.Context(), loadBucket, key, []byte("strict"))
		p := h.problemOf(err)
		assert.Equal(h.t, http.StatusServiceUnavailable, p.Status, "strict write of %s", key)
		assert.Equal(h.t, api.CodeQuorumUnavailable, p.Code, "strict write of %s", key)
		assert.Equal(h.t, api.NotApplied, p.Outcome, "strict write of %s", key)
		assert.Contains(h.t, p.Detail, "nothing was sent", "strict write of %s", key)
		_, err = one.With(client.Options{R: "quorum", Sloppy: new(false)}).Get(h.t.Context(), loadBucket, key)
		if p := h.problemOf(err); p.Status != http.StatusServiceUnavailable {
			h.t.Errorf("strict read of %s: %v, want 503", key, err)
		}
	}
}

// checkSloppyAccepted checks that every sloppy write succeeds through fallback replicas, that its
// receipt says so, and that a sloppy read through another node returns it.
func (h *halves) checkSloppyAccepted(value string) {
	h.t.Helper()
	for i, key := range h.keys {
		written := h.put(h.clientFor(h.rest[i%len(h.rest)]), key, value, client.Options{W: "quorum", Sloppy: new(true), FullReceipt: true})
		roles := map[string]int{}
		for _, r := range written.Receipt.Replicas {
			if r.OK {
				roles[r.Role]++
			}
		}
		r := written.Receipt
		assert.GreaterOrEqual(h.t, r.Fallbacks, 1, "sloppy write of %s", key)
		assert.GreaterOrEqual(h.t, r.Acked, 2, "sloppy write of %s", key)
		assert.GreaterOrEqual(h.t, roles["fallback"], 1, "sloppy write of %s", key)
		assert.GreaterOrEqual(h.t, roles["owner"], 1, "sloppy write of %s", key)
		object, err := h.clientFor(h.rest[(i+1)%len(h.rest)]).
			With(client.Options{R: "quorum", Sloppy: new(true)}).Get(h.t.Context(), loadBucket, key)
		require.NoError(h.t, err, "sloppy read of %s", key)
		require.Len(h.t, object.Values, 1, "sloppy read of %s", key)
		assert.Equal(h.t, value, string(object.Values[0].Data), "sloppy read of %s", key)
		assert.Positive(h.t, object.Receipt.Fallbacks, "sloppy read of %s", key)
	}
}

// F18: two of three owners are killed. Strict requests fail and sloppy ones succeed. When the
// owners return, hinted handoff delivers the writes without read repair, and every strict read
// returns them.
func TestSloppyWhileTwoOwnersAreDown(t *testing.T) {
	t.Parallel()
	h := newHalves(loopback(t, 5))
	gone := h.keysOwnedBy("gone", 10, h.away...)
	for _, key := range gone {
		h.put(h.clientFor(h.rest[0]), key, key, client.Options{W: "all"})
	}
	h.kill(h.away...)
	h.awaitFailureDetected()
	h.checkStrictRejected()
	h.checkSloppyAccepted("sloppy")
	for _, key := range gone {
		h.remove(h.clientFor(h.rest[1]), key, client.Options{Sloppy: new(true)})
	}
	h.restart(h.away...)
	h.awaitAllAlive(readyTime)
	t.Logf("delivered %v after the two are back", h.awaitHintsDelivered(repairTime).Round(time.Millisecond))
	h.checkOnAllOwners(h.keys, 1)
	h.awaitInSync(repairTime)
	h.checkValues(h.keys, "sloppy")
	h.checkNotFound(gone)
}

// F9, F18: two nodes are partitioned together, so the minority side has a majority of these keys'
// owners. Strict writes succeed there and fail on the majority side, which accepts sloppy writes.
// After the partition heals, the two versions are siblings.
func TestSloppyWhileTwoOwnersAreCutOff(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 5)
	h := newHalves(c)
	n.cut(h.away, h.rest)
	h.awaitFailureDetected()
	// Hints are stored only for nodes that are known to be down, not for those that may be slow.
	h.awaitDead(h.rest, h.away)
	h.checkStrictRejected()
	h.checkSloppyAccepted("sloppy")
	one := h.clientFor(h.away[0])
	for _, key := range h.keys {
		h.put(one, key, "strict", client.Options{W: "quorum", Sloppy: new(false)})
	}
	n.heal()
	h.awaitAllAlive(time.Minute)
	t.Logf("delivered %v after the split", h.awaitHintsDelivered(repairTime).Round(time.Millisecond))
	h.checkOnAllOwners(h.keys, 2)
	h.awaitInSync(repairTime)
	for i, key := range h.keys {
		object, err := h.clientFor(h.nodes[i%len(h.nodes)]).
			With(client.Options{R: "quorum", Sloppy: new(false)}).Get(t.Context(), loadBucket, key)
		require.NoError(t, err, key)
		assert.Len(t, object.Values, 2, key)
	}
}
