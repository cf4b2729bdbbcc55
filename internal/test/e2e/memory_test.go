//go:build system

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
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

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// resident returns the node's resident memory in MiB.
func (p *process) resident() float64 {
	return p.metric("process_resident_memory_bytes") / (1 << 20)
}

// metric returns the value of a metric without labels.
func (p *process) metric(name string) float64 {
	_, page, err := request(context.Background(), "GET", p.url+"/metrics", nil, nil)
	assert.NoError(p.t, err)
	_, rest, _ := strings.Cut(string(page), "\n"+name+" ")
	line, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.ParseFloat(line, 64)
	assert.NoError(p.t, err)
	return n
}

// softLimit returns the soft memory limit of the node's Go runtime in MiB.
func (p *process) softLimit() float64 {
	return p.metric("go_gc_gomemlimit_bytes") / (1 << 20)
}

// The memory settings of a node, in MiB.
const (
	typicalSoftLimit = 400  // serve.heapLimit
	nodeMemory       = 1024 // --memory
	requestMemory    = 96   // its client stage
)

// A request that does not fit in the node's memory waits, or is rejected before anything is written,
// and slow readers cannot push memory use above the limit.
func TestLargeValuesInBoundedMemory(t *testing.T) {
	t.Run("memory", func(t *testing.T) {
		checkLargeValues(t, "", nodeMemory, nodeMemory)
	})
	t.Run("GOMEMLIMIT", func(t *testing.T) {
		checkLargeValues(t, "400MiB", 600, 950)
	})
}

// checkLargeValues writes and reads large values through one node. Its resident memory must stay within
// limit MiB, or largestKeyLimit while it writes the largest key. An empty goMemLimit is the default.
func checkLargeValues(t *testing.T, goMemLimit string, limit, largestKeyLimit float64) {
	nodes := startClusterWith(t, 3, func(_ int, p *proc.Process) {
		p.Args = []string{"--max-value=20MiB", fmt.Sprintf("--memory=%dMiB", nodeMemory)}
		p.Env = append(p.Env, "GOMEMLIMIT="+goMemLimit)
	})
	p, value := nodes[0], strings.Repeat("x", 4<<20)
	// Whether a wrong soft limit shows in the resident memory depends on the timing of collections.
	require.LessOrEqual(t, p.softLimit(), float64(typicalSoftLimit), "the soft limit of an idle node")

	var most float64
	watched := func(limit float64, load func()) {
		stop, done := make(chan struct{}), make(chan struct{})
		most = 0
		go func() {
			defer close(done)
			for {
				most = max(most, p.resident())
				select {
				case <-stop:
					return
				case <-time.After(50 * time.Millisecond):
				}
			}
		}()
		defer func() {
			close(stop)
			<-done
			if most > limit {
				t.Errorf("the node took %.0f MiB, want at most %.0f", most, limit)
			}
		}()
		load()
	}

	for _, value := range []string{value, strings.Repeat("x", 16<<20)} {
		var written, refused atomic.Int64
		watched(limit, func() {
			var clients sync.WaitGroup
			end := time.Now().Add(effort.PickNightly(3*time.Second, 6*time.Second))
			for c := range 32 {
				clients.Go(func() {
					for i := 0; time.Now().Before(end); i++ {
						url := fmt.Sprintf("%s/v1/kv/large/%d-%d?timeout=28s", p.url, c, i%4)
						status, answer,
							err := request(t.Context(), "PUT", url, strings.NewReader(value), nil)
						var problem struct{ Code, Outcome string }
						switch {
						case err == nil && status == http.StatusOK:
							written.Add(1)
						case err == nil && json.Unmarshal(answer, &problem) == nil &&
							problem.Outcome == "not_applied":
							refused.Add(1)
							time.Sleep(time.Second) // as Retry-After says
						default:
							t.Errorf("a write: %d %.300s %v", status, answer, err)
						}
					}
				})
			}
			clients.Wait()
		})
		t.Logf("32 writers of %d MiB: %d written, %d refused, at most %.0f MiB", len(value)>>20, written.Load(), refused.Load(), most)
		if written.Load() == 0 {
			t.Error("nothing was written")
		}
	}

	beside := func(key string, versions, size int) {
		for range versions {
			body, header := strings.NewReader(strings.Repeat("x", size)),
				map[string]string{"Rondo-Context": "none"}
			status, answer,
				err := request(t.Context(), "PUT", p.url+"/v1/kv/large/"+key+"?timeout=28s", body, header)
			require.NoError(t, err)
			// A 504 is acceptable, because the write is then already on this node.
			require.Contains(t, []int{http.StatusOK, http.StatusGatewayTimeout}, status, "a write: %.300s", answer)
		}
	}
	watched(largestKeyLimit, func() { beside("largest", 3, 20<<20) }) // a key has at most 64 MiB
	t.Logf("a key of 60 MiB: at most %.0f MiB", most)

	beside("siblings", 6, 4<<20)
	p.drain()
	p.start()
	p.waitReady(20 * time.Second)
	var served atomic.Int64
	watched(limit, func() {
		var clients sync.WaitGroup
		for range 40 { // at once
			c, err := net.Dial("tcp", strings.TrimPrefix(p.url, "http://"))
			require.NoError(t, err)
			t.Cleanup(func() { c.Close() })
			clients.Go(func() {
				fmt.Fprintf(c, "GET /v1/kv/large/siblings?timeout=8s HTTP/1.1\r\nHost: x\r\n\r\n")
				head := make([]byte, len("HTTP/1.1 200")) // read no more than this
				_, err := io.ReadFull(c, head)
				assert.NoError(t, err)
				if strings.HasSuffix(string(head), "200") {
					served.Add(1)
				}
			})
		}
		clients.Wait()
	})
	t.Logf("40 slow readers: %d served, at most %.0f MiB", served.Load(), most)
	if served.Load() == 0 {
		t.Error("nobody was served")
	}
	assert.LessOrEqual(t, served.Load()*24, int64(requestMemory), "MiB that slow readers hold")
	assert.LessOrEqual(t, p.softLimit(), limit, "the soft limit after a peak")
	p.drain() // slow readers delay shutdown no longer than other clients do
}
