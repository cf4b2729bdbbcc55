package metrics

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/ring"
)

// The number of peers with their own label value is bounded, even under concurrent calls.
func TestPeersAreBounded(t *testing.T) {
	m := New(nil)
	var group sync.WaitGroup
	for g := range 4 {
		group.Go(func() {
			for i := range maxPeers {
				m.PeerCall(ring.NodeID(fmt.Sprint(g%2, "-", i)), "write", "ok", time.Millisecond)
			}
		})
	}
	group.Wait()
	n := 0
	m.peers.Range(func(any, any) bool { n++; return true })
	assert.LessOrEqual(t, n, maxPeers, "peers with their own label")
}
