//go:build system

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

// All nodes are killed at once under load, and restarted in a different order. The ring is
// unchanged, and every acknowledged write is readable through every node.
func TestKillAll(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	ring := ringOf(t, nodes[0])
	var acked sync.Map
	var written atomic.Int64
	var group sync.WaitGroup
	for client := range 8 {
		group.Go(func() {
			for i := 0; ; i++ {
				key := fmt.Sprint("c", client, "-", i)
				status, _,
					err := put(context.Background(), nodes[client%3].url, "all", key, key, "")
				if err != nil {
					return
				}
				if status == http.StatusOK {
					acked.Store(key, true)
					written.Add(1)
				}
			}
		})
	}
	poll.Until(t, "writes", 20*time.Second, 5*time.Millisecond, func() error {
		count := written.Load()
		return poll.Expect(count > 1000, "got %d, want more than 1000", count)
	})
	for _, p := range nodes {
		p.kill()
	}
	group.Wait()
	began := time.Now()
	for _, i := range []int{2, 0, 1} {
		nodes[i].start()
	}
	for _, p := range nodes {
		p.waitReady(30 * time.Second)
		if got := ringOf(t, p); got != ring {
			t.Errorf("%s has ring %s after the restart, before it was %s", p.Name, got, ring)
		}
	}
	t.Logf("all three are ready %v after a restart from kill -9, %d writes acknowledged before",
		time.Since(began).Round(time.Millisecond), written.Load())
	n := 0
	acked.Range(func(key, _ any) bool {
		n++
		p := nodes[n%3]
		status, body, err := request(context.Background(), "GET", p.url+"/v1/kv/all/"+key.(string)+
			"?raw=true", nil, nil)
		assert.NoError(t, err, "read %s through %s", key, p.Name)
		assert.Equal(t, http.StatusOK, status, "read %s through %s", key, p.Name)
		assert.Equal(t, key.(string), string(body), "read %s through %s", key, p.Name)
		return !t.Failed()
	})
}

// ringOf is the version and the hash of the ring that a node knows.
func ringOf(t *testing.T, p *process) string {
	t.Helper()
	status, body, err := request(context.Background(), "GET", p.url+"/v1/cluster/ring", nil, nil)
	var v struct {
		Ring uint64
		Hash string
	}
	require.NoError(t, err, "ring of %s", p.Name)
	require.Equal(t, http.StatusOK, status, "ring of %s", p.Name)
	require.NoError(t, json.Unmarshal(body, &v), "ring of %s", p.Name)
	require.NotEmpty(t, v.Hash, "ring of %s", p.Name)
	return strconv.FormatUint(v.Ring, 10) + " " + v.Hash
}
