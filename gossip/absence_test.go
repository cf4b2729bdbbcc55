package gossip

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memnet"
)

func (h *host) expectAbsences(wantEnded uint64, wantOngoing bool) {
	h.c.t.Helper()
	ended, ongoing := h.Absences()
	assert.Equal(h.c.t, wantEnded, ended, "%s: ended absences", h.conf.Name)
	assert.Equal(h.c.t, wantOngoing, ongoing, "%s: absent now", h.conf.Name)
}

// If a firewall blocks UDP, probes over TCP keep a node alive, and it receives all writes.
func TestProbesOverTCPAreContact(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		blocked := hosts[0]
		for _, other := range hosts[1:] {
			c.net.SetLink(blocked.ip, other.ip, memnet.Rule{Drop: 1})
			c.net.SetLink(other.ip, blocked.ip, memnet.Rule{Drop: 1})
		}
		time.Sleep(10 * minAbsence)
		require.Empty(t, allSee(hosts...))
		blocked.expectAbsences(0, false)

		for _, other := range hosts[1:] {
			c.net.Cut(blocked.ip, other.ip)
		}
		time.Sleep(minAbsence + probeInterval)
		blocked.expectAbsences(0, true)
	})
}
