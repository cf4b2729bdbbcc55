package node

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// countAll follows the cursors of a count.
func (a *apiTest) countAll(query string) (total, requests int) {
	cursor := ""
	for {
		var page struct {
			Count  int
			Cursor string
		}
		a.decode(a.ok("n1", "GET", "kv/b?count=true&"+query+cursor, ""), &page)
		total += page.Count
		requests++
		if page.Cursor == "" {
			return total, requests
		}
		cursor = "&cursor=" + page.Cursor
	}
}

func TestCountOfSeveralPages(t *testing.T) {
	const keys = 1200
	withBucket(t, `{"group":"/","index":["tags"]}`, func(t *testing.T, a *apiTest) {
		for batch := range 2 {
			var puts []string
			for i := range keys / 2 {
				puts = append(puts, fmt.Sprintf(`{"put":"g/%d-%d","value":{"tags":["a","b"]}}`, batch, i))
			}
			a.ok("n1", "POST", "kv/b?w=all", "["+strings.Join(puts, ",")+"]")
		}
		for query, wantRequests := range map[string]int{"prefix=g": 1, "prefix=g/&reverse=true": 1, "by=tags": 1, "limit=500": 3} {
			total, requests := a.countAll(query)
			assert.Equal(t, keys, total, query)
			assert.Equal(t, wantRequests, requests, "requests for %s", query)
		}

		a.s.delayPeers("n1", 10*time.Millisecond)
		total, requests := a.countAll("by=tags&timeout=150ms")
		assert.Equal(t, keys, total, "with a short timeout")
		assert.Greater(t, requests, 1, "requests with a short timeout")

		var writer sync.WaitGroup
		writer.Go(func() {
			time.Sleep(60 * time.Millisecond) // the key has been counted, and the last page is still to come
			assert.Equal(t, http.StatusOK, a.call("n2", "PUT", "kv/b/g/0-0", `{"tags":["z"]}`).Status)
		})
		total, _ = a.countAll("by=tags")
		writer.Wait()
		assert.Equal(t, keys, total, "while a key moves to a later page")

		for _, query := range []string{"values=true", "salvage=true", "sectors=1", "preview=5"} {
			assert.Equal(t, http.StatusBadRequest, a.call("n1", "GET", "kv/b?count=true&"+query, "").Status, query)
		}
	})
}
