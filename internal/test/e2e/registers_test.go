//go:build system

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// linearBucket creates a linearizable bucket.
func linearBucket(t *testing.T, p *process, name string) {
	t.Helper()
	status, answer, err := request(t.Context(), "PUT", p.url+"/v1/buckets/"+name, strings.NewReader(`{"consistency":"linearizable"}`), nil)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, status, "create a linearizable bucket: %s", answer)
}

// TestExactCount has 64 clients increment one key through all nodes, while one node is killed, one
// is paused, and one is replaced. Each client retries with the same idempotency key until the
// addition is acknowledged.
func TestExactCount(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 4, "--auto-replace", "2s")
	linearBucket(t, nodes[0], "stock")
	var acked, sent atomic.Int64
	over := make(chan struct{})
	var clients sync.WaitGroup
	for id := range 64 {
		clients.Go(func() {
			random := rand.New(rand.NewPCG(7, uint64(id)))
			for i := 0; ; i++ {
				select {
				case <-over:
					return
				default:
				}
				name := fmt.Sprintf(`"c%d/%08x-%04x-7000-8000-%012x"`, id, time.Now().UnixMilli()>>16, time.Now().UnixMilli()&0xffff, i)
				for status := 0; status != http.StatusOK; {
					sent.Add(1)
					p := nodes[random.IntN(len(nodes))]
					status, _, _ = request(context.Background(), "PATCH",
						p.url+"/v1/kv/stock/sku?timeout=2s",
						strings.NewReader(`{"sold":{"$add":1}}`),
						map[string]string{"Idempotency-Key": name})
					if status != http.StatusOK {
						time.Sleep(time.Duration(random.IntN(50)) * time.Millisecond)
					}
				}
				acked.Add(1)
			}
		})
	}
	pause := func(d time.Duration) { time.Sleep(effort.PickNightly(d, 3*d)) }
	pause(time.Second)
	nodes[1].kill()
	pause(time.Second)
	nodes[1].start()
	nodes[1].waitReady(30 * time.Second)
	nodes[2].freeze()
	pause(3 * time.Second)
	nodes[2].resume()
	pause(time.Second)
	nodes[3].kill()
	require.NoError(t, os.RemoveAll(nodes[3].Data))
	nodes[3].start()
	eventually(t, changeTime, func(ctx context.Context) error {
		_, err := inspect.Settled(ctx, adminAPIs(nodes...), names(nodes)...)
		return err
	})
	pause(time.Second)
	close(over)
	clients.Wait()
	for _, p := range nodes {
		p.waitReady(30 * time.Second)
		status, body, err := request(t.Context(), "GET", p.url+"/v1/kv/stock/sku?raw=true", nil, nil)
		var stock struct{ Sold int64 }
		require.NoError(t, err, "through %s", p.Name)
		assert.Equal(t, http.StatusOK, status, "through %s", p.Name)
		require.NoError(t, json.Unmarshal(body, &stock), "through %s", p.Name)
		assert.Equal(t, acked.Load(), stock.Sold, "through %s", p.Name)
	}
	t.Logf("%d additions, sent %d times", acked.Load(), sent.Load())
}

// TestLeaderKilled checks that writes to a key continue when its leader is killed.
// quorum.TestLeaderDies bounds the delay, in virtual time.
func TestLeaderKilled(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 4)
	linearBucket(t, nodes[0], "locks")
	through := nodes[0]
	write := func() (took time.Duration) {
		t.Helper()
		began := time.Now()
		for status := 0; status != http.StatusOK; {
			var body []byte
			status, body, _ = request(t.Context(), "PUT", through.url+"/v1/kv/locks/k", strings.NewReader(`"v"`), nil)
			took = time.Since(began)
			if took > 20*time.Second {
				t.Fatalf("write after %v: got %d %s, want success within 20s", took, status, body)
			}
		}
		return took
	}
	write()
	e, err := inspect.Ask(t.Context(), adminAPIs(through)[0],
		func(ctx context.Context, c *client.Client) (*api.Explanation, error) {
			return admin.Explain(ctx, c, "locks", "k")
		})
	require.NoError(t, err)
	holder := nodes[slices.Index(names(nodes), e.Preference[0])]
	if holder == through {
		through = nodes[1]
	}
	for range 20 {
		write()
	}
	holder.kill()
	var longest time.Duration
	for began := time.Now(); time.Since(began) < 3*time.Second; {
		longest = max(longest, write())
	}
	t.Logf("the longest write after the holder was killed took %v", longest)
}
