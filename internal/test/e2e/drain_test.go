//go:build system

package e2e

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

// On SIGTERM under load, a node finishes the requests that it has accepted and exits with 0 within
// 10 s. No acknowledged write is lost, and the other nodes serve without errors.
func TestDrain(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	stop := make(chan struct{})
	var acked sync.Map
	var others, failedOthers, written atomic.Int64
	var group sync.WaitGroup
	for client := range 12 {
		group.Go(func() {
			p := nodes[client%3]
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				default:
				}
				key := "c" + strconv.Itoa(client) + "-" + strconv.Itoa(i)
				status, answer, err := put(context.Background(), p.url, "drain", key, key, "")
				if p != nodes[2] {
					others.Add(1)
					if err != nil || status != http.StatusOK {
						failedOthers.Add(1)
						t.Errorf("PUT through %s while another node drains: %d %s %v", p.Name, status, answer, err)
					}
				}
				switch {
				case err == nil && status == http.StatusOK:
					acked.Store(key, true)
					written.Add(1)
				case p == nodes[2]:
					return // the node is shutting down
				}
			}
		})
	}
	poll.Until(t, "writes", 10*time.Second, 5*time.Millisecond, func() error {
		count := written.Load()
		return poll.Expect(count > 500, "got %d, want more than 500", count)
	})
	began := time.Now()
	nodes[2].drain()
	took := time.Since(began)
	before := others.Load()
	poll.Until(t, "writes through the other nodes", 10*time.Second, 5*time.Millisecond, func() error {
		count := others.Load()
		return poll.Expect(count > before+200, "got %d, want more than %d", count, before+200)
	})
	close(stop)
	group.Wait()
	lost := 0
	acked.Range(func(key, _ any) bool {
		status, body, err := request(context.Background(), "GET", nodes[0].url+
			"/v1/kv/drain/"+key.(string)+"?raw=true", nil, nil)
		if err != nil || status != http.StatusOK || string(body) != key.(string) {
			lost++
			t.Errorf("acknowledged %s: %d %q %v", key, status, body, err)
		}
		return lost < 10
	})
	t.Logf(
		"drained in %v under load; %d writes acknowledged, %d through the others, %d of those failed",
		took.Round(time.Millisecond), written.Load(), others.Load(), failedOthers.Load())
}

// A request that never completes and a peer that never responds delay shutdown by less than ten
// seconds.
func TestDrainAbortsStuckRequests(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	c, err := net.Dial("tcp", strings.TrimPrefix(nodes[2].url, "http://"))
	require.NoError(t, err)
	defer c.Close()
	_, err = c.Write([]byte("PUT /v1/kv/b/k?timeout=60s HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\nabc"))
	require.NoError(t, err)
	nodes[1].freeze()
	defer nodes[1].resume()
	for i := range 5 { // each write leaves an acknowledgement outstanding
		status, answer, err := put(context.Background(), nodes[2].url, "b", strconv.Itoa(i), "v", "")
		assert.NoError(t, err)
		assert.Equal(t, http.StatusOK, status, "PUT with one of three nodes stopped: %s", answer)
	}
	began := time.Now()
	nodes[2].drain()
	t.Logf("drained in %v with a stuck request and a stopped peer", time.Since(began).Round(time.Millisecond))
}
