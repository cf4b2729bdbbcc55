package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
)

// partialBatches fails the last read of every batch, or refuses it as a whole.
type partialBatches struct {
	*replica
	refuses bool
	largest atomic.Int64 // number of reads in a batch
}

func (p *partialBatches) Batch(ctx context.Context, reads []quorum.Read, writes []quorum.Write, memory *budget.Grant) error {
	if len(reads) > 0 {
		reads[len(reads)-1].Err = request.OverloadedError("too many bytes")
		p.largest.Store(max(p.largest.Load(), int64(len(reads))))
	}
	if p.refuses {
		return request.OverloadedError("too many bytes")
	}
	return p.replica.Batch(ctx, reads, writes, memory)
}

func TestWatchReadsBurstInBatches(t *testing.T) {
	const keys = 20
	for _, test := range []struct {
		valueSize        int
		isLarge, refuses bool
	}{{valueSize: 10}, {valueSize: 10, refuses: true}, {valueSize: 100 << 10, isLarge: true}} {
		cluster := &partialBatches{replica: newReplica(t), refuses: test.refuses}
		inBubble(t, cluster.replica, func(c *Config) { c.Coordinator = cluster }, func(t *testing.T, p *pipes, _ *Server) {
			conn := p.hold(rawRequest("", "GET /v1/watch/b?wait=1m", ""))
			defer conn.Close()
			response, err := http.ReadResponse(bufio.NewReader(conn), nil)
			require.NoError(t, err)
			lines := bufio.NewScanner(response.Body)
			lines.Buffer(nil, 1<<20)
			require.True(t, lines.Scan(), "the initial reset")

			for i := range keys {
				written, _, err := p.ask(http.MethodPut, fmt.Sprint("/v1/kv/b/k", i), strings.Repeat("x", test.valueSize))
				require.NoError(t, err)
				require.Equal(t, http.StatusOK, written.StatusCode)
			}
			delivered := map[api.Key]bool{}
			for lines.Scan() {
				var event api.WatchEvent
				require.NoError(t, json.Unmarshal(lines.Bytes(), &event))
				if len(event.Values) > 0 {
					delivered[event.Key] = true
				}
			}
			assert.Len(t, delivered, keys, "values of %d bytes", test.valueSize)
			if test.isLarge {
				assert.LessOrEqual(t, cluster.largest.Load(), int64(2), "large values in a batch")
			} else {
				assert.Greater(t, cluster.largest.Load(), int64(2), "small values in a batch")
			}
		})
	}
}
