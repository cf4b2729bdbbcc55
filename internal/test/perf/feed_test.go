//go:build system

package perf

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const feedBatchSize = 200

// TestChangeFeed prints what keep_changes costs writers and consumers, on three nodes with values of 100 bytes.
func TestChangeFeed(t *testing.T) {
	var rows []*row
	add := func(name string, measure func(*testing.T) []*row) {
		t.Run(name, func(t *testing.T) { rows = append(rows, measure(t)...) })
	}
	add("polls", measureFeedPolls)
	add("batches", func(t *testing.T) []*row { return measureFeedWrites(t, "batched writes", "0s", feedBatchSize, 100) })
	add("ttl", func(t *testing.T) []*row {
		return measureFeedWrites(t, "batched writes with a TTL", "1h", feedBatchSize, 100)
	})
	add("singles", func(t *testing.T) []*row { return measureFeedWrites(t, "single writes", "0s", 1, 1000) })
	add("catchup", measureFeedCatchUp)
	add("delay", measureFeedDelay)
	add("idle", measureIdleFeeds)
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
}

// measureFeedPolls polls a random node every second while new keys are written.
func measureFeedPolls(t *testing.T) []*row {
	const polls, writesPerSecond = 3, 60
	c := startFeedCluster(t, "48h", "0s")
	_, token := c.catchUp("")
	written := 0
	measure := func(name string) *row {
		result := &row{name: "events / changes for a poll each second, " + name}
		for range *rounds {
			var writer errgroup.Group
			writer.Go(func() (err error) {
				tick := time.Tick(time.Second / writesPerSecond)
				for i := 0; i < polls*writesPerSecond && err == nil; i++ {
					<-tick
					err = c.write(written, 1)
					written++
				}
				return err
			})
			total := 0
			for i := range polls {
				time.Sleep(time.Second)
				if i == polls-1 {
					require.NoError(t, writer.Wait())
				}
				events, next := c.catchUp(token)
				total += events
				token = next
			}
			result.ratios = append(result.ratios, float64(total)/(polls*writesPerSecond))
		}
		return result
	}
	healthy := measure("healthy")
	require.NoError(t, c.nodes[2].Kill())
	c.nodes = c.nodes[:2]
	return []*row{healthy, measure("with a member dead")}
}

// measureFeedWrites overwrites the same keys in each round. Each side has its own cluster, which pays for its
// own trimming and compactions. They alternate with each request, so the log is trimmed as fast as it grows.
func measureFeedWrites(t *testing.T, name, ttl string, batchSize, requests int) []*row {
	with := startFeedCluster(t, "1s", ttl)
	without := startFeedCluster(t, "0s", ttl)
	writeBatches(t, batchSize, requests, with, without)
	result := &row{name: "CPU of " + name + ", with keep_changes and trimming / without"}
	writes := time.Duration(batchSize * requests)
	for range *rounds {
		beforeWith := cpu(t, with.nodes...)
		beforeWithout := cpu(t, without.nodes...)
		writeBatches(t, batchSize, requests, with, without)
		result.record(t, (cpu(t, with.nodes...)-beforeWith)/writes, (cpu(t, without.nodes...)-beforeWithout)/writes)
	}
	return []*row{result}
}

// measureFeedCatchUp resumes from a token that precedes all keys of the bucket.
func measureFeedCatchUp(t *testing.T) []*row {
	c := startFeedCluster(t, "48h", "0s")
	_, token := c.catchUp("")
	writeBatches(t, feedBatchSize, keys/feedBatchSize, c)
	awaitIdle(t, c.nodes)
	cost := func(work func()) (took, used time.Duration) {
		before := cpu(t, c.nodes...)
		began := time.Now()
		work()
		return time.Since(began), cpu(t, c.nodes...) - before
	}

	took := &row{name: fmt.Sprintf("time to catch up on %d keys / to list them with values", keys)}
	used := &row{name: "CPU of catching up / of listing"}
	repeats := &row{name: "events / changes while catching up"}
	for range *rounds {
		feedTime, feedCPU := cost(func() {
			events, _ := c.catchUp(token)
			require.GreaterOrEqual(t, events, keys)
			repeats.ratios = append(repeats.ratios, float64(events)/keys)
		})
		listTime, listCPU := cost(func() { require.Equal(t, keys, c.list()) })
		took.record(t, feedTime, listTime)
		used.record(t, feedCPU, listCPU)
	}
	return []*row{took, used, repeats}
}

// measureFeedDelay measures the time from sending a write until its event arrives on an open stream.
func measureFeedDelay(t *testing.T) []*row {
	const writes = 20
	clusters := []*feedCluster{startFeedCluster(t, "48h", "0s"), startFeedCluster(t, "0s", "0s")}
	streams := []*json.Decoder{clusters[0].watch(""), clusters[1].watch("")}
	result := &row{name: "p50 delay of a live event, with keep_changes / without"}
	for round := range *rounds {
		var delays [2][]sample
		for i := range writes {
			key := round*writes + i
			for side, c := range clusters {
				time.Sleep(50 * time.Millisecond) // notifications in quick succession are held back
				began := time.Now()
				require.NoError(t, c.write(key, 1))
				var event api.WatchEvent
				for string(event.Key) != feedKey(key) {
					require.NoError(t, streams[side].Decode(&event))
				}
				delays[side] = append(delays[side], sample{p50: time.Since(began)})
			}
		}
		result.record(t, medians(delays[0]).p50, medians(delays[1]).p50)
	}
	return []*row{result}
}

// measureIdleFeeds counts requests, which hardly depend on the machine, so it takes only one round.
func measureIdleFeeds(t *testing.T) []*row {
	const streams, heartbeat = 500, 10 * time.Second
	with := startFeedCluster(t, "48h", "0s")
	without := startFeedCluster(t, "0s", "0s")
	for i := range streams {
		with.watch("prefix=" + userKey(i))
		without.watch("prefix=" + userKey(i))
		time.Sleep(heartbeat / streams) // simultaneous heartbeats would share more requests
	}
	beforeWith := with.peerRequests()
	beforeWithout := without.peerRequests()
	time.Sleep(heartbeat)
	measured := (with.peerRequests() - beforeWith) / heartbeat.Seconds()
	baseline := (without.peerRequests() - beforeWithout) / heartbeat.Seconds()
	t.Logf("peer requests per second of all nodes: %.1f / %.1f", measured, baseline)
	name := fmt.Sprintf("peer requests for %d idle streams, with keep_changes / without", streams)
	return []*row{{name: name, ratios: []float64{measured / baseline}}}
}

// record adds the ratio of a round, and logs its two sides.
func (r *row) record(t *testing.T, measured, baseline time.Duration) {
	r.ratios = append(r.ratios, quotient(measured, baseline))
	t.Logf("%s: %v / %v", r.name, measured, baseline)
}

// feedCluster sends requests for the bucket "feed" through random nodes.
type feedCluster struct {
	t     *testing.T
	nodes []*proc.Process
	web   *http.Client
}

// startFeedCluster starts three nodes and creates the bucket.
func startFeedCluster(t *testing.T, keep, ttl string) *feedCluster {
	c := &feedCluster{t: t, nodes: startCluster(t, 3), web: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}}}
	require.NoError(t, c.do("PUT", "/v1/buckets/feed", fmt.Sprintf(`{"keep_changes":%q,"ttl":%q}`, keep, ttl), new(any)))
	awaitIdle(t, c.nodes)
	return c
}

func (c *feedCluster) send(method, path, body string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(c.t.Context(), method, c.nodes[rand.IntN(len(c.nodes))].URL()+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := c.web.Do(request)
	if err == nil && response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, fmt.Errorf("%s %s: %s", method, path, response.Status)
	}
	return response, err
}

func (c *feedCluster) do(method, path, body string, result any) error {
	response, err := c.send(method, path, body)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(result)
}

// feedKey returns a name that looks random, so that the log does not compress unusually well.
func feedKey(number int) string { return fmt.Sprintf("%016x", uint64(number)*0x9e3779b97f4a7c15) }

// write writes count keys in one request.
func (c *feedCluster) write(first, count int) error {
	value := func() string { return fmt.Sprintf(`"%049x%049x"`, rand.Uint64(), rand.Uint64()) }
	if count == 1 {
		return c.do("PUT", "/v1/kv/feed/"+feedKey(first), value(), &struct{}{})
	}
	var puts []string
	for i := range count {
		puts = append(puts, fmt.Sprintf(`{"put":%q,"value":%s}`, feedKey(first+i), value()))
	}
	var batch api.Results
	err := c.do("POST", "/v1/kv/feed?timeout=30s", "["+strings.Join(puts, ",")+"]", &batch)
	for _, result := range batch.Results {
		if result.Code != "" {
			return fmt.Errorf("batched write: %s", result.Detail)
		}
	}
	return err
}

// writeBatches writes the same keys to each cluster, with a few concurrent clients.
func writeBatches(t *testing.T, batchSize, requests int, clusters ...*feedCluster) {
	var clients errgroup.Group
	clients.SetLimit(3 * len(clusters))
	for i := range requests {
		for _, c := range clusters {
			clients.Go(func() error { return c.write(i*batchSize, batchSize) })
		}
	}
	require.NoError(t, clients.Wait())
}

// watch opens a stream that lasts until the test ends, and reads its reset.
func (c *feedCluster) watch(query string) *json.Decoder {
	response, err := c.send("GET", "/v1/watch/feed?"+query, "")
	require.NoError(c.t, err)
	c.t.Cleanup(func() { response.Body.Close() })
	lines := json.NewDecoder(response.Body)
	require.NoError(c.t, lines.Decode(&api.WatchEvent{}))
	return lines
}

// catchUp reads pages of the feed until there are no more.
func (c *feedCluster) catchUp(token string) (events int, next string) {
	last := api.WatchEvent{ResumeToken: token, More: true}
	for last.More {
		response, err := c.send("GET", "/v1/watch/feed?wait=1ms&since="+last.ResumeToken, "")
		require.NoError(c.t, err)
		for lines := json.NewDecoder(response.Body); lines.More(); {
			last = api.WatchEvent{}
			require.NoError(c.t, lines.Decode(&last))
			if last.Key != "" {
				events++
			}
		}
		response.Body.Close()
		require.NotEmpty(c.t, last.ResumeToken, "token in the last line")
		require.Equal(c.t, token == "", last.Reset, "reset: %s", last.Reason)
	}
	return events, last.ResumeToken
}

// list counts the keys. It decodes them as events, so that the client has the same work as in catchUp.
func (c *feedCluster) list() (count int) {
	for cursor := ""; ; {
		var page api.Page[api.WatchEvent]
		require.NoError(c.t, c.do("GET", "/v1/kv/feed?values=true&limit=1000"+cursor, "", &page))
		count += len(page.Keys)
		if page.Cursor == "" {
			return count
		}
		cursor = "&cursor=" + page.Cursor
	}
}

func (c *feedCluster) peerRequests() (total float64) {
	for _, node := range inspected(c.nodes...) {
		metrics, err := node.Metrics(c.t.Context())
		require.NoError(c.t, err)
		total += metrics.Sum("rondo_peer_requests_total")
	}
	return total
}
