package httpapi

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

// distantReads takes a millisecond for each read.
type distantReads struct{ *replica }

func (d distantReads) Get(ctx context.Context, key ring.Key, options quorum.ReadOptions) (quorum.ReadResult, error) {
	time.Sleep(time.Millisecond)
	return d.replica.Get(ctx, key, options)
}

func TestChangeReachesManyLongPolls(t *testing.T) {
	cluster := distantReads{newReplica(t)}
	inBubble(t, cluster.replica, func(c *Config) { c.Coordinator = cluster }, func(t *testing.T, p *pipes, _ *Server) {
		p.ask(http.MethodPut, "/v1/kv/b/k", "old")
		first, _, _ := p.ask(http.MethodGet, "/v1/kv/b/k", "")
		var polls sync.WaitGroup
		var failed atomic.Int64
		for range 1200 {
			conn := p.hold(rawRequest("", "GET /v1/kv/b/k?wait=1m", "", "If-None-Match: "+first.Header.Get("ETag")))
			time.Sleep(2 * time.Millisecond)
			polls.Go(func() {
				defer conn.Close()
				if statusOn(conn) != http.StatusOK {
					failed.Add(1)
				}
			})
		}
		p.ask(http.MethodPut, "/v1/kv/b/k", "new")
		polls.Wait()
		assert.Zero(t, failed.Load(), "long polls that have failed")
	})
}
