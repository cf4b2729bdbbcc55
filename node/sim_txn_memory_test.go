package node

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/race"
)

// Together, these transactions would reserve the memory that their own locks need.
func TestTransactionsOnLargeValuesTakeTurns(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		const keys = 32
		a.s.writeBuffer = 16 << 20
		a.do("cluster 3")
		a.createBucket("b", linearizableSettings)
		for i := range keys {
			a.ok("n1", http.MethodPut, fmt.Sprint("kv/b/", i), strings.Repeat("x", 1<<20))
		}
		a.do("wait 10s")
		a.s.delayPeers("n1", 5*time.Millisecond)

		var clients sync.WaitGroup
		for i := range keys {
			clients.Go(func() {
				body := fmt.Sprintf(`[{"bucket":"b","get":"%d"},{"bucket":"b","put":"small%[1]d","value":1}]`, i)
				response := a.call("n1", http.MethodPost, "txn", body)
				assert.Equal(t, http.StatusOK, response.Status, response.Detail)
			})
		}
		clients.Wait()
	})
}
