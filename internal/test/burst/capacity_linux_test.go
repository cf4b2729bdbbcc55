//go:build system

package burst

import (
	"bufio"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestConcurrentReadsGrowWithMemory checks that a node with 4 GiB admits at least three times as many reads of
// 16 MiB at once as one with 1 GiB.
func TestConcurrentReadsGrowWithMemory(t *testing.T) {
	forEachSetup(t, func(t *testing.T, small setup) {
		if small.memory != 1<<30 {
			t.Skip("the setups with 1 GiB make the comparison")
		}
		large := small
		large.memory = 4 << 30

		var withSmall, withLarge int
		t.Run("1GiB", func(t *testing.T) { withSmall = countStalledDownloads(t, small) })
		t.Run("4GiB", func(t *testing.T) { withLarge = countStalledDownloads(t, large) })
		require.Positive(t, withSmall, "concurrent reads with 1 GiB")
		require.Positive(t, withLarge, "concurrent reads with 4 GiB")
		t.Logf("concurrent reads of 16 MiB: %d with 1 GiB, %d with 4 GiB, ratio %.1f", withSmall, withLarge, float64(withLarge)/float64(withSmall))
		if withLarge < maxStalledDownloads {
			assert.GreaterOrEqual(t, withLarge, 3*withSmall, "concurrent reads with 4 GiB")
		}
	})
}

// maxStalledDownloads fill 4 GiB. A node that admits them all does not hold the values, so memory is not its limit.
const maxStalledDownloads = 256

// countStalledDownloads starts one download after another, without reading them, until the node refuses one.
// The result thus does not depend on the machine's speed. A download counts only if it can then be finished,
// because the node might have made room by disconnecting it.
func countStalledDownloads(t *testing.T, s setup) int {
	download := row{target: "GET /v1/kv/files/$key?raw=true"}
	c := newCluster(t, s, 16<<20-margin)
	c.recreate(t)
	c.fill(t, "files")

	finished := 0
	c.underLoad(t, c.nodes, row{}, func() {
		var stalled []*http.Response
		for number := range maxStalledDownloads {
			conn := c.connect(t, c.nodes[0], download, fast)
			defer conn.socket.Close()
			require.NoError(t, conn.socket.SetReadBuffer(128<<10)) // the node must keep most of the value
			require.NoError(t, conn.SetDeadline(time.Now().Add(5*time.Minute)))

			request := c.newRequest(c.nodes[0], c.heavy, download, number)
			require.NoError(t, request.Write(conn))
			response, err := http.ReadResponse(bufio.NewReader(conn), request)
			require.NoError(t, err)
			if response.StatusCode != http.StatusOK {
				refusal := readResult(response.StatusCode, response.Body)
				assert.Contains(t, acceptable, refusal.outcome, refusal.detail)
				break
			}
			stalled = append(stalled, response)
		}
		for _, response := range stalled {
			if readResult(response.StatusCode, response.Body).outcome == succeeded {
				finished++
			}
		}
		t.Logf("%d downloads were admitted, and %d of them finished", len(stalled), finished)
	})
	return finished
}
