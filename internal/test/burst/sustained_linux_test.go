//go:build system

package burst

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/poll"
)

const keyNotFound = string(api.CodeKeyNotFound)

// TestWriters uploads values of each size to nodes with full caches: first while a node is down, and then
// while that node is repaired. Writes may be refused, but those that were acknowledged must be readable.
func TestWriters(t *testing.T) {
	forEachSetup(t, func(t *testing.T, s setup) {
		var everySize []int
		for _, size := range sizes {
			everySize = append(everySize, size.bytes)
			writers := min(max(8, (32<<20)/size.bytes), 128) // small values need more clients to saturate a node
			runSelected(t, size.name, func(t *testing.T) { testWriters(t, s, writers, size.bytes) })
		}
		runSelected(t, "8MB", func(t *testing.T) { testWriters(t, s, 8, 8_000_000) })
		runSelected(t, "mixed", func(t *testing.T) { testWriters(t, s, 32, everySize...) })
	})
}

func testWriters(t *testing.T, s setup, writers int, valueSizes ...int) {
	// This much lets compaction fall behind and the hints reach their limit, and bounds the disk space.
	const bytesPerPhase = 1600 << 20

	c := newCluster(t, s, 60_000)
	c.recreate(t)
	c.mustSend(t, row{target: "PATCH /v1/buckets/files", body: bucketSettings["files"]})
	c.fillCaches(t)

	var mu sync.Mutex // guards acknowledged
	var acknowledged []file
	write := func(t *testing.T, phase string, nodes []*proc.Process) {
		var written atomic.Int64
		c.underLoad(t, nodes, row{}, func() {
			inTime := lasting(*loadTime)
			goesOn := func(number int) bool { return inTime(number) && written.Load() < bytesPerPhase }
			results := runClients(writers, goesOn, func(client, number int) result {
				f := file{key: fmt.Sprint(phase, "/", number), seed: number, size: valueSizes[number%len(valueSizes)]}
				got := c.upload(nodes[client%len(nodes)], f)
				if got.outcome == succeeded {
					written.Add(int64(f.size))
					mu.Lock()
					acknowledged = append(acknowledged, f)
					mu.Unlock()
				}
				return got
			})
			t.Logf("%d MiB written: %v", written.Load()>>20, results)
			assert.Positive(t, results.count(succeeded), "acknowledged writes")
			for outcome, example := range results.examples() {
				if outcome != broken { // a client that is still sending may miss a refusal
					assert.Contains(t, acceptable, outcome, example)
				}
			}
		})
	}

	require.NoError(t, c.nodes[2].Stop(waitLimit))
	t.Run("down", func(t *testing.T) { write(t, "down", c.nodes[:2]) })
	if len(c.running()) < 2 {
		return
	}
	t.Run("returning", func(t *testing.T) {
		c.limitCPU(t)
		c.start(t, c.nodes[2])
		write(t, "returning", c.nodes)
	})
	if len(c.running()) < 3 {
		return
	}

	t.Run("read-back", func(t *testing.T) {
		c.watchMemory(t, c.nodes) // the repair goes on
		const checks = 20
		for i := 0; i < len(acknowledged); i += 1 + len(acknowledged)/checks {
			f := acknowledged[i]
			poll.Until(t, f.key, waitLimit, pollInterval, func() error { return c.checkFile(c.nodes[i%3], f) })
		}
	})
}

// TestUploadsBesideDownloads checks that reads which fill a node's memory leave the same user's writes their turn.
func TestUploadsBesideDownloads(t *testing.T) {
	forEachSetup(t, func(t *testing.T, s setup) {
		runSelected(t, "one-node", func(t *testing.T) { testUploadsBesideDownloads(t, s, 1, 32) })
		runSelected(t, "all-nodes", func(t *testing.T) { testUploadsBesideDownloads(t, s, 3, 150) })
	})
}

func testUploadsBesideDownloads(t *testing.T, s setup, targets, downloaders int) {
	c := newCluster(t, s, 4<<20)
	c.keys = 12
	c.recreate(t)
	c.fill(t, "files")

	var downloads, uploads results
	c.underLoad(t, c.nodes, row{}, func() {
		var running sync.WaitGroup
		goesOn := lasting(*loadTime)
		running.Go(func() {
			downloads = runClients(downloaders, goesOn, func(client, number int) result {
				return c.sendLoad(c.nodes[client%targets], row{target: "GET /v1/kv/files/$key?raw=true"}, number)
			})
		})
		uploads = runClients(3, goesOn, func(client, number int) result {
			time.Sleep(300 * time.Millisecond)
			return c.upload(c.nodes[client%targets], file{key: fmt.Sprint("new/", number), seed: number, size: 1 << 20})
		})
		running.Wait()
		t.Logf("downloads: %v, uploads: %v", downloads, uploads)
	})
	assert.Positive(t, downloads.count(succeeded), "successful downloads")
	// One in ten may miss its deadline on a busy machine. A starved writer misses nearly all.
	assert.LessOrEqual(t, uploads.failures(), max(1, len(uploads)/10), "failed uploads: %v", uploads.examples())
}

// TestDeletesThroughReturningNode deletes large values through all nodes, as soon as one that has missed most
// of them is ready. No delete may fail.
func TestDeletesThroughReturningNode(t *testing.T) {
	const known, missed = 200, 400
	forEachSetup(t, func(t *testing.T, s setup) {
		c := newCluster(t, s, 300_000)
		c.recreate(t)
		c.keys = known + missed
		c.fillRange(t, "files", 0, known)
		require.NoError(t, c.nodes[2].Stop(waitLimit))
		c.fillRange(t, "files", known, c.keys)
		c.limitCPU(t)
		c.start(t, c.nodes[2])

		// A step that is coprime to the number of keys mixes the known keys with the missed ones.
		const step = 211
		forEachKey := func(number int) bool { return number < c.keys }
		var deletes results
		c.underLoad(t, c.nodes, row{}, func() {
			deletes = runClients(48, forEachKey, func(_, number int) result {
				return c.sendLoad(c.nodes[number%3], row{target: "DELETE /v1/kv/files/$key"}, number*step)
			})
			t.Logf("deletes: %v", deletes)
		})
		require.Zero(t, deletes.failures(), "failed deletes: %v", deletes.examples())

		reads := runClients(4, forEachKey, func(_, number int) result {
			return c.sendLoad(c.nodes[2], row{target: "GET /v1/kv/files/$key?timeout=30s"}, number)
		})
		assert.Equal(t, c.keys, reads.count(keyNotFound), "reads of the deleted keys: %v", reads)
	})
}

// TestPatientClients asks one node for more pages than it can serve at once, with a timeout that is long enough
// for all of them. None may be refused.
func TestPatientClients(t *testing.T) {
	page := row{target: "GET /v1/kv/grouped?prefix=g/&limit=1000&values=true&timeout=60s"}
	forEachSetup(t, func(t *testing.T, s setup) {
		c := newCluster(t, s, 100)
		c.recreate(t)
		c.createBucket(t, "grouped")
		c.fill(t, "grouped")

		var pages results
		c.underLoad(t, c.nodes, row{}, func() {
			pages = runClients(200, lasting(*loadTime), func(_, number int) result {
				return c.sendLoad(c.nodes[0], page, number)
			})
			t.Logf("pages: %v", pages)
		})
		assert.Zero(t, pages.failures(), "failed pages: %v", pages.examples())
	})
}

// runClients lets each client send one request after another, while goesOn is true for the request's number.
func runClients(count int, goesOn func(number int) bool, send func(client, number int) result) results {
	var next atomic.Int64
	var running sync.WaitGroup
	byClient := make([]results, count)
	for client := range count {
		running.Go(func() {
			for {
				number := int(next.Add(1) - 1)
				if !goesOn(number) {
					return
				}
				got := send(client, number)
				byClient[client] = append(byClient[client], got)
				if got.outcome != succeeded && got.outcome != keyNotFound {
					time.Sleep(200 * time.Millisecond)
				}
			}
		})
	}
	running.Wait()
	return slices.Concat(byClient...)
}

// lasting returns a condition for runClients that holds for some time from now.
func lasting(duration time.Duration) func(int) bool {
	end := time.Now().Add(duration)
	return func(int) bool { return time.Now().Before(end) }
}

// sendLoad sends a request of the heavy user.
func (c *cluster) sendLoad(node *proc.Process, r row, number int) result {
	return sendWith(c.loadHTTP, c.newRequest(node, c.heavy, r, number))
}

// file is an incompressible value in the bucket "files".
type file struct {
	key  string
	seed int // chooses the content
	size int
}

const maxSeed = 1 << 20

var noise = sync.OnceValue(func() []byte {
	random := make([]byte, maxSeed+16<<20)
	rand.Read(random)
	return random
})

func (f file) content() []byte {
	return noise()[f.seed%maxSeed:][:f.size]
}

func (c *cluster) upload(node *proc.Process, f file) result {
	request := c.newRequest(node, c.heavy, row{target: "PUT /v1/kv/files/" + f.key}, 0)
	request.Header.Set("Content-Type", "application/octet-stream")
	request.ContentLength = int64(f.size)
	request.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(f.content())), nil }
	return sendWith(c.loadHTTP, request)
}

// checkFile returns an error unless a quorum read returns the file's content.
func (c *cluster) checkFile(node *proc.Process, f file) error {
	response, err := c.loadHTTP.Do(c.newRequest(node, c.heavy, row{target: "GET /v1/kv/files/" + f.key + "?raw=true&timeout=20s"}, 0))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %.400s", response.Status, body)
	}
	return poll.Expect(bytes.Equal(body, f.content()), "got %d bytes that differ from the %d that were written", len(body), f.size)
}

// fillCaches writes until the first node's object cache stops growing, as it would after some time in service.
// The values compress well, so they leave the store little work.
func (c *cluster) fillCaches(t *testing.T) {
	const perBatch = 100
	c.makeTextCompressible()
	previous := 0.0
	for first := 0; ; first += perBatch {
		puts := repeat(`{"put":"cached/$i","value":$value}`, ",", first, first+perBatch)
		c.mustSend(t, row{target: "POST /v1/kv/files?timeout=20s&w=all", body: "[" + puts + "]"})
		metrics, err := c.inspect(c.nodes[0]).Metrics(t.Context())
		require.NoError(t, err)
		cached := metrics.Sum("rondo_store_cache_bytes")
		if cached < previous+1<<20 {
			t.Logf("object cache: %.0f MiB", cached/(1<<20))
			return
		}
		previous = cached
	}
}

// makeTextCompressible makes $value take less time to store, and as much memory.
func (c *cluster) makeTextCompressible() {
	c.text = fmt.Appendf(nil, `"%s"`, strings.Repeat("x", len(c.text)-2))
}
