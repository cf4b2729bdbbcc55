//go:build system

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

// workload is a set of concurrent clients that read, merge and write a few shared keys through all
// nodes, using contexts. It records their history.
type workload struct {
	t       *testing.T
	nodes   []*process
	keys    int
	clients int
	began   time.Time

	mu  sync.Mutex
	ops []check.Op
}

// now returns the current time on the history's clock.
func (w *workload) now() int64 { return int64(time.Since(w.began)) }

func (w *workload) record(op check.Op) check.Op {
	op.Return = w.now()
	w.mu.Lock()
	defer w.mu.Unlock()
	op.ID = len(w.ops)
	w.ops = append(w.ops, op)
	return op
}

// read reads a key through a node. If a context is given, the response must be at least as new.
func (w *workload) read(client string, p *process, key, params, token string) check.Op {
	op := check.Op{
		Client: client, Kind: check.Read, Node: p.Name, Key: key, ContextIn: token, Invoke: w.now(),
		Outcome: check.Unknown,
	}
	op.Final, op.Strict = params == finalRead, params == "" || params == finalRead
	header := map[string]string{}
	if token != "" {
		header["Rondo-Context"] = token
	}
	status, body, err := request(context.Background(), "GET", p.url+"/v1/kv/set/"+key+
		"?timeout=2s"+params, nil, header)
	var answer struct {
		Context string
		Reason  string
		Values  []struct{ Value string }
	}
	if err == nil && json.Unmarshal(body, &answer) == nil && (status == http.StatusOK ||
		status == http.StatusNotFound && answer.Reason == "never_written") {
		op.Outcome, op.ContextOut = check.OK, answer.Context
		for _, v := range answer.Values {
			op.Values = append(op.Values, v.Value)
		}
	}
	return w.record(op)
}

// finalRead is the query that reads from all replicas.
const finalRead = "&r=all"

// write writes a unique value.
func (w *workload) write(client string, p *process, key, value, token string) check.Op {
	op := check.Op{
		Client: client, Kind: check.Put, Node: p.Name, Key: key, Value: value, ContextIn: token,
		Strict: true, Invoke: w.now(), Outcome: check.Unknown,
	}
	status, answer, err := put(context.Background(), p.url, "set", key, value, token)
	switch {
	case err != nil:
	case status == http.StatusOK:
		op.Outcome, op.ContextOut = check.OK, answer
	case answer == "not_applied":
		op.Outcome = check.Fail
	}
	return w.record(op)
}

// run runs until ctx is done. Each client reads a key through one node and writes it through
// another, with the context of the read, that of its last write, or none. Occasionally it reads
// from a single replica, with its context.
func (w *workload) run(ctx context.Context) {
	w.began = time.Now()
	var group sync.WaitGroup
	for i := range w.clients {
		group.Go(func() {
			client := "c" + strconv.Itoa(i)
			random := rand.New(rand.NewPCG(1, uint64(i)))
			last := map[string]string{} // key → newest token of this client
			anyNode := func() *process { return w.nodes[random.IntN(len(w.nodes))] }
			for n := 0; ctx.Err() == nil; n++ {
				key := "k" + strconv.Itoa(random.IntN(w.keys))
				switch random.IntN(6) {
				case 0: // use the client's latest context
				case 1:
					if last[key] != "" {
						w.read(client, anyNode(), key, "&r=1", last[key])
					}
				default:
					if op := w.read(client, anyNode(), key, "", ""); op.Outcome == check.OK {
						last[key] = op.ContextOut
					}
				}
				token := last[key]
				if token == "" || random.IntN(10) == 0 {
					token = check.EmptyContext // the client must not replace versions that it has not read
				}
				if op := w.write(client, anyNode(), key, client+"-"+strconv.Itoa(n), token); op.Outcome == check.OK {
					last[key] = op.ContextOut
				}
			}
		})
	}
	group.Wait()
}

// finish reads every key from all replicas through each node, once all nodes are back.
func (w *workload) finish() {
	for _, p := range w.nodes {
		p.waitReady(30 * time.Second)
	}
	for k := range w.keys {
		for _, p := range w.nodes {
			poll.Until(w.t, fmt.Sprintf("a read of k%d from all replicas through %s", k, p.Name), 20*time.Second, 50*time.Millisecond, func() error {
				return poll.Equal(check.OK, w.read("final", p, "k"+strconv.Itoa(k), finalRead, "").Outcome)
			})
		}
	}
}

// checkHistory runs the checkers on the history.
func (w *workload) checkHistory() {
	report := check.History(w.ops)
	w.t.Log(report.String())
	if len(report.Violations) > 0 {
		w.t.Fail()
	}
	assert.GreaterOrEqual(w.t, report.Writes, 100, "writes in the history")
	assert.GreaterOrEqual(w.t, report.Finals, w.keys, "final reads in the history")
}

// TestConcurrentWriters checks that the final siblings are exactly the versions that nothing
// replaced, and that no acknowledged write is lost. It runs without faults, with one node killed
// and restarted, and with one node paused and resumed.
func TestConcurrentWriters(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name  string
		fault func(ctx context.Context, nodes []*process)
	}{
		{"no fault", func(context.Context, []*process) {}},
		{"kill -9 of one node", func(ctx context.Context, nodes []*process) {
			for i := 0; pause(ctx, 700*time.Millisecond); i++ {
				nodes[i%3].kill()
				pause(ctx, 500*time.Millisecond)
				nodes[i%3].start()
				nodes[i%3].waitReady(30 * time.Second)
			}
		}},
		{"SIGSTOP of one node", func(ctx context.Context, nodes []*process) {
			for i := 0; pause(ctx, 500*time.Millisecond); i++ {
				nodes[i%3].freeze()
				pause(ctx, 3*time.Second)
				nodes[i%3].resume()
				pause(ctx, time.Second)
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			nodes := startCluster(t, 3)
			w := &workload{t: t, nodes: nodes, keys: 12, clients: 8}
			ctx, cancel := context.WithTimeout(t.Context(), effort.PickNightly(6*time.Second, 12*time.Second))
			defer cancel()
			var fault sync.WaitGroup
			fault.Go(func() { test.fault(ctx, nodes) })
			w.run(ctx)
			fault.Wait()
			w.finish()
			w.checkHistory()
		})
	}
}

// pause sleeps for d, and returns false if ctx is done.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
