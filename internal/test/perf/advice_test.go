//go:build system

package perf

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/wan"
)

// The workload of TestStaleness.
const (
	stalenessKeys     = 5
	stalenessWriteGap = 50 * time.Millisecond // for each key, on average
	stalenessDuration = 10 * time.Second
	weakReadsPerTick  = 6 // for each quorum read
	stalenessTick     = 2 * time.Millisecond
)

// stalenessRun sends the same writes to two buckets. It reads "weak" at r=one, which the nodes check,
// and "strong" at quorum, from which they predict. It knows which reads of "weak" were stale.
type stalenessRun struct {
	t     *testing.T
	nodes []*proc.Process
	http  *http.Client

	acked        [stalenessKeys]atomic.Int64
	reads, stale atomic.Int64

	mu  sync.Mutex
	lag time.Duration // the longest time from sending a write until the last node had it
}

// TestStaleness compares the staleness and the lag that nodes report with what their clients observe.
func TestStaleness(t *testing.T) {
	rows := "| state | stale: true | checked | predicted | lag: true | reported |\n| --- | --- | --- | --- | --- | --- |\n"
	measure := func(state string, load func(*stalenessRun), changes ...func([]*proc.Process) error) {
		t.Run(state, func(t *testing.T) {
			transport := &http.Transport{MaxIdleConnsPerHost: 1024}
			defer transport.CloseIdleConnections()
			r := &stalenessRun{t: t, nodes: startCluster(t, 3, changes...), http: &http.Client{Transport: transport}}
			load(r)
			rows += "| " + state + r.results()
		})
	}

	measure("healthy", (*stalenessRun).readAndWrite)

	link := wan.New(40 * time.Millisecond)
	defer link.Close()
	measure("one node 20 ms away", (*stalenessRun).readAndWrite, func(nodes []*proc.Process) error {
		return placeLastNodeBehind(link, nodes)
	})

	measure("one node stalls 100 of 500 ms", func(r *stalenessRun) {
		var stalls sync.WaitGroup
		stalls.Go(func() {
			for range stalenessDuration / (500 * time.Millisecond) {
				time.Sleep(400 * time.Millisecond)
				r.check(r.nodes[2].Pause())
				time.Sleep(100 * time.Millisecond)
				r.check(r.nodes[2].Resume())
			}
		})
		r.readAndWrite()
		stalls.Wait()
	})

	measure("one node catches up", func(r *stalenessRun) {
		r.check(r.nodes[2].Kill())
		sent := time.Now()
		for key := range stalenessKeys {
			r.write(0, key, 1)
		}
		time.Sleep(5 * time.Second)
		r.check(proc.StartAll(r.t.Context(), r.nodes[2:]))
		var reads sync.WaitGroup
		reads.Go(func() { r.read(3 * time.Second) })
		for status := (api.Node{}); status.Keys < 2*stalenessKeys && !r.t.Failed(); time.Sleep(20 * time.Millisecond) {
			r.decode(r.request(2, http.MethodGet, "/v1/node", ""), &status)
		}
		r.recordLag(sent)
		reads.Wait()
	})
	t.Log("\n" + rows)
}

// placeLastNodeBehind routes the traffic between the last node and the others through a link.
func placeLastNodeBehind(link *wan.Link, nodes []*proc.Process) error {
	last := nodes[len(nodes)-1]
	for _, target := range nodes {
		flags, err := link.RelayNode(target)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			if (n == last) != (target == last) {
				n.Args = append(n.Args, flags...)
			}
		}
	}
	return nil
}

func (r *stalenessRun) check(err error) {
	assert.NoError(r.t, err)
}

// request returns the body of the response, whatever its status.
func (r *stalenessRun) request(node int, method, path, body string) []byte {
	request, err := http.NewRequest(method, r.nodes[node].URL()+path, strings.NewReader(body))
	if err != nil {
		r.check(err)
		return nil
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := r.http.Do(request)
	if err != nil {
		r.check(err)
		return nil
	}
	defer response.Body.Close()
	encoded, err := io.ReadAll(response.Body)
	r.check(err)
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusNotFound {
		r.t.Errorf("%s %s: got %d %s, want status 200 or 404", method, path, response.StatusCode, encoded)
	}
	return encoded
}

func (r *stalenessRun) decode(encoded []byte, into any) { r.check(json.Unmarshal(encoded, into)) }

// firstNumber returns the first value in a response, or 0 if it has none.
func firstNumber(response []byte) (number int64) {
	_, rest, _ := strings.Cut(string(response), `"value":`)
	_, _ = fmt.Sscanf(rest, "%d", &number) // without a value, the number stays 0
	return number
}

func (r *stalenessRun) write(node, key int, value int64) {
	var both sync.WaitGroup
	both.Go(func() { r.request(node, http.MethodPut, fmt.Sprint("/v1/kv/strong/k", key), fmt.Sprint(value)) })
	r.request(node, http.MethodPut, fmt.Sprint("/v1/kv/weak/k", key), fmt.Sprint(value))
	r.acked[key].Store(value)
	both.Wait()
}

// awaitArrival polls the last node for a write. It reads with a batch, which is not sampled.
func (r *stalenessRun) awaitArrival(key int, value int64, sent time.Time) {
	batch := fmt.Sprintf(`[{"get":"k%d"}]`, key)
	for !r.t.Failed() && firstNumber(r.request(2, http.MethodPost, "/v1/kv/weak?r=one", batch)) < value {
		time.Sleep(time.Since(sent) / 4)
	}
	r.recordLag(sent)
}

func (r *stalenessRun) recordLag(sent time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lag = max(r.lag, time.Since(sent))
}

func (r *stalenessRun) readAndWrite() {
	var writers sync.WaitGroup
	end := time.Now().Add(stalenessDuration)
	for key := range stalenessKeys {
		writers.Go(func() {
			for value := int64(1); time.Now().Before(end); value++ {
				sent := time.Now()
				writers.Go(func() { r.awaitArrival(key, value, sent) })
				r.write(rand.IntN(3), key, value)
				time.Sleep(rand.N(2 * stalenessWriteGap))
			}
		})
	}
	r.read(stalenessDuration)
	writers.Wait()
}

// read sends reads at a constant rate, however long they take.
func (r *stalenessRun) read(duration time.Duration) {
	var reads sync.WaitGroup
	ticker := time.NewTicker(stalenessTick)
	defer ticker.Stop()
	for end := time.Now().Add(duration); time.Now().Before(end); <-ticker.C {
		reads.Go(func() {
			r.request(rand.IntN(3), http.MethodGet, fmt.Sprint("/v1/kv/strong/k", rand.IntN(stalenessKeys)), "")
		})
		for range weakReadsPerTick {
			reads.Go(func() {
				key := rand.IntN(stalenessKeys)
				acked := r.acked[key].Load()
				r.reads.Add(1)
				if firstNumber(r.request(rand.IntN(3), http.MethodGet, fmt.Sprint("/v1/kv/weak/k", key, "?r=one"), "")) < acked {
					r.stale.Add(1)
				}
			})
		}
	}
	reads.Wait()
}

// results returns the cells of one row. The shares come from the metrics, because a run this short has
// too few checks for advice.
func (r *stalenessRun) results() string {
	time.Sleep(2 * time.Second) // until the history has the last second
	counters := map[string]float64{}
	for node := range r.nodes {
		for line := range strings.Lines(string(r.request(node, http.MethodGet, "/metrics", ""))) {
			if series, text, _ := strings.Cut(strings.TrimSpace(line), " "); strings.HasPrefix(series, "rondo_staleness_") {
				value, err := strconv.ParseFloat(text, 64)
				r.check(err)
				counters[series] += value
			}
		}
	}
	reported := func(kind string) string {
		labels := `_total{kind="` + kind + `",level="one"}`
		share := counters["rondo_staleness_stale_reads"+labels] / counters["rondo_staleness_reads"+labels]
		return fmt.Sprintf("%.2f %% of %.0f", 100*share, counters["rondo_staleness_samples"+labels])
	}

	var history api.History
	r.decode(r.request(0, http.MethodGet, "/v1/history", ""), &history)
	lagMS := history.Nodes[2].LagMS
	for _, point := range history.Points {
		lagMS = max(lagMS, point.LagMS)
	}
	truth := 100 * float64(r.stale.Load()) / float64(r.reads.Load())
	return fmt.Sprintf(" | %.2f %% of %d | %s | %s | %.0f ms | %.0f ms |\n", truth, r.reads.Load(), reported("served"), reported("predicted"), r.lag.Seconds()*1000, lagMS)
}
