package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
)

const (
	lightRate         = 50 // small writes per second
	pauseAfterFailure = 100 * time.Millisecond
)

// uploadLoad describes the heavy writers.
type uploadLoad struct {
	title   string
	size    int // bytes in a value
	values  int // in a request
	clients int
	zeros   bool // instead of random bytes
}

var (
	allUploads  = []string{"1kb", "32kib", "1mib", "16mib", "zeros"}
	uploadLoads = map[string]uploadLoad{
		"1kb":   {title: "1 KB in batches", size: 1000, values: 500, clients: 8},
		"32kib": {title: "32 KiB", size: 32 << 10, values: 1, clients: 32},
		"1mib":  {title: "1 MiB", size: 1 << 20, values: 1, clients: 8},
		"16mib": {title: "16 MiB", size: 16 << 20, values: 1, clients: 4},
		"zeros": {title: "16 MiB of zeros", size: 16 << 20, values: 1, clients: 4, zeros: true},
	}

	numberPattern = regexp.MustCompile(`[0-9.]+`)

	// plainClient waits much longer than a node's default timeout, so that the node decides.
	plainClient = &http.Client{Timeout: stallLimit, Transport: &http.Transport{MaxIdleConnsPerHost: 500}}
)

// traffic sends the requests of the heavy writers and of the light client, each to a random node. It
// never repeats a request or a key.
type traffic struct {
	nodes         []node
	lightBucket   string
	start         time.Time
	stored        atomic.Int64 // bytes of acknowledged uploads
	storedAtPoint int64        // as of the last point; only for observe

	mu      sync.Mutex // guards writes, printed, and the failure counts of run
	run     trafficRun
	writes  []sample        // of the light client, including those that failed
	printed map[string]bool // kinds of failure
}

// send returns the body of a successful response, or else why the request has failed.
func (t *traffic) send(method, path string, body []byte) ([]byte, *api.Problem) {
	request, err := http.NewRequest(method, t.nodes[rand.N(len(t.nodes))].url+"/v1/kv/"+path, bytes.NewReader(body))
	if err != nil {
		return nil, &api.Problem{Detail: err.Error()}
	}
	if method == http.MethodPut {
		request.Header.Set("Content-Type", "application/octet-stream")
	}
	response, err := plainClient.Do(request)
	if err != nil {
		return nil, &api.Problem{Detail: err.Error()}
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, &api.Problem{Detail: err.Error()}
	}
	if response.StatusCode/100 == 2 {
		return answer, nil
	}
	problem := &api.Problem{Status: response.StatusCode}
	if err := json.Unmarshal(answer, problem); err != nil {
		problem.Detail = string(answer)
	}
	return nil, problem
}

// fail adds count to a counter of t.run, and prints the first failure of each kind.
func (t *traffic) fail(what string, problem *api.Problem, counter *int, count int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	*counter += count
	message := fmt.Sprintf("%s: %d %s %v", what, problem.Status, problem.Outcome, problem)
	kind := numberPattern.ReplaceAllString(message, "")
	if !t.printed[kind] {
		t.printed[kind] = true
		log.Printf("  %s", message)
	}
}

func (t *traffic) failUploads(problem *api.Problem, count int) {
	if problem.Outcome == api.NotApplied {
		t.fail("refused upload", problem, &t.run.Refused, count)
		return
	}
	t.fail("failed upload", problem, &t.run.FailedUploads, count)
}

// upload runs the heavy writers until isDone, which they call concurrently, or until ctx ends.
func (t *traffic) upload(ctx context.Context, load uploadLoad, isDone func() bool) {
	// Values are slices of one buffer, so that they cost nothing to generate.
	const offsets = 16 << 20
	noise := make([]byte, offsets+load.size*load.values)
	if !load.zeros {
		_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // never fails
	}
	put := t.putValue
	if load.values > 1 {
		put = func(data []byte) int { return t.putBatch(data, load) }
	}
	var writers sync.WaitGroup
	for range load.clients {
		writers.Go(func() {
			for ctx.Err() == nil && !isDone() {
				stored := put(noise[rand.N(offsets):][:load.size*load.values])
				t.stored.Add(int64(stored * load.size))
				if stored < load.values {
					time.Sleep(pauseAfterFailure)
				}
			}
		})
	}
	writers.Wait()
}

// putValue returns the number of values that were stored.
func (t *traffic) putValue(value []byte) int {
	if _, problem := t.send(http.MethodPut, fmt.Sprint(bucketName, "/", rand.Uint64()), value); problem != nil {
		t.failUploads(problem, 1)
		return 0
	}
	return 1
}

// putBatch cuts data into values, and returns how many of them were stored.
func (t *traffic) putBatch(data []byte, load uploadLoad) int {
	body := append(make([]byte, 0, len(data)*3/2), '[')
	for value := range slices.Chunk(data, load.size) {
		body = fmt.Appendf(body, `{"put":"%d","base64":"`, rand.Uint64())
		body = append(base64.StdEncoding.AppendEncode(body, value), `"},`...)
	}
	body[len(body)-1] = ']'
	answer, problem := t.send(http.MethodPost, bucketName, body)
	if problem != nil {
		t.failUploads(problem, load.values)
		return 0
	}
	// Decoding every receipt would take processor time from the nodes.
	stored := bytes.Count(answer, []byte(`"status":200`))
	if stored == load.values {
		return stored
	}
	var batch api.Results
	if err := json.Unmarshal(answer, &batch); err != nil {
		t.failUploads(&api.Problem{Detail: err.Error()}, load.values)
		return 0
	}
	for _, result := range batch.Results {
		if result.Status != http.StatusOK {
			t.failUploads(&result.Problem, 1)
		}
	}
	return stored
}

// runLightClient is an open loop that runs until ctx ends, and then waits for its requests.
func (t *traffic) runLightClient(ctx context.Context) {
	var requests sync.WaitGroup
	next := atFixedRate(ctx, lightRate, math.MaxInt)
	for due, ok := next(); ok; due, ok = next() {
		requests.Go(func() { t.writeAndRead(due) })
	}
	requests.Wait()
}

func (t *traffic) writeAndRead(due time.Time) {
	path := fmt.Sprint(t.lightBucket, "/", rand.Uint64())
	_, problem := t.send(http.MethodPut, path, make([]byte, 100))
	t.mu.Lock()
	t.writes = append(t.writes, sample{end: time.Since(t.start), latency: time.Since(due)})
	t.mu.Unlock()
	if problem != nil {
		t.fail("failed small write", problem, &t.run.FailedSmall, 1)
		return
	}
	if _, problem := t.send(http.MethodGet, path, nil); problem != nil {
		t.fail("failed small read", problem, &t.run.FailedSmall, 1)
	}
}
