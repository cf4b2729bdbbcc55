//go:build system

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
)

// While a cluster runs at half of its capacity, every write reaches its follower. The test logs the
// replication lag; follow.TestReplicationLag bounds it, in virtual time.
func TestFollowLag(t *testing.T) {
	source, copies := startCluster(t, 3), startCluster(t, 3)
	there, here := connect(t, source...), connect(t, copies...)
	follow(t, here, source[0].url, source[1].url, source[2].url)
	following(t, here, 30*time.Second)
	config := load.Config{
		Nodes: []string{source[0].url, source[1].url, source[2].url}, Keys: 10_000, ValueSize: 100,
		ReadPercent: 50, Connections: 16, Duration: 3 * time.Second,
	}
	most, err := load.Run(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	config.Rate, config.Duration = most.All.Rate/2, time.Minute
	loading, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _, _ = load.Run(loading, config) })
	time.Sleep(2 * time.Second) // what the first load has left behind is copied
	var lags []time.Duration
	for i := range 100 {
		key := fmt.Sprint("k", i)
		if _, err := there.Put(t.Context(), "lag", key, []byte("1")); err != nil {
			t.Fatal(err)
		}
		lags = append(lags, holdEvery(t, time.Millisecond, 10*time.Second,
			func(ctx context.Context) error {
				o, err := here.Get(ctx, "lag", key)
				if err == nil && len(o.Values) == 0 {
					err = fmt.Errorf("%s has not come", key)
				}
				return err
			}))
	}
	slices.Sort(lags)
	t.Logf("at %.0f operations a second, half of what is possible: median %v, 95 %% %v, longest %v",
		config.Rate, lags[50], lags[95], lags[99])
}

// A cluster of five copies all small keys of one of three, while clients use that one. On two quiet
// cores, that should be 10,000 keys a second.
func TestFollowManyKeys(t *testing.T) {
	t.Parallel()
	keys := effort.PickNightly(5_000, 1_000_000)
	source, copies := startCluster(t, 3), startCluster(t, 5)
	there, here := connect(t, source...), connect(t, copies...)
	began := time.Now()
	fillByBatches(t, there, keys)
	t.Logf("%d keys written in %v", keys, time.Since(began))
	cpu := func(nodes []*process) (seconds float64) {
		for _, p := range nodes {
			seconds += p.metric("process_cpu_seconds_total")
		}
		return seconds
	}
	clients := startClients(t, verify.Config{
		Clients: 4, Pace: 20 * time.Millisecond,
		Workloads: []verify.Workload{verify.SetAdd, verify.Deletes},
	}, source...)
	clients.await(time.Now(), 50)
	const rest = 5 * time.Second
	idle := cpu(source) + cpu(copies)
	time.Sleep(rest) // what is measured is a span of time
	before, own := cpu(source), cpu(copies)
	idle = (before + own - idle) / rest.Seconds()
	follow(t, here, source[0].url, source[1].url, source[2].url)
	took := following(t, here, 20*time.Minute)
	usedThere, usedHere := cpu(source)-before, cpu(copies)-own
	t.Logf("copied in %v: %.0f keys a second, with %.1f s of CPU there and %.1f s here", took,
		float64(keys)/took.Seconds(), usedThere, usedHere)
	clients.finish()
	t.Log("equal after", sameSums(t, time.Minute, there, here))
	// how long it takes depends on what else the machine does
	each := (usedThere + usedHere - idle*took.Seconds()) / float64(keys)
	t.Logf("each key took %.0f µs of CPU", 1e6*each)
	// With few keys, the fixed cost of the first comparison dominates.
	if effort.AtLeast(effort.Nightly) && each > 500e-6 {
		t.Error("want at most 500 µs")
	}
}

// fillByBatches writes small keys into the bucket "many". What fails is written again.
func fillByBatches(t *testing.T, c *client.Client, keys int) {
	t.Helper()
	const atOnce = 500
	next := make(chan int)
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			for first := range next {
				var batch []api.Operation
				for i := first; i < min(first+atOnce, keys); i++ {
					o := api.Operation{Key: api.Key(fmt.Sprint("key", i))}
					o.Value.Data = fmt.Append(nil, i)
					batch = append(batch, o)
				}
				holdFor(t, time.Minute, func(ctx context.Context) error {
					results, err := c.Batch(ctx, "many", batch)
					for i := range results {
						if results[i].Status != http.StatusOK {
							return &results[i].Problem
						}
					}
					return err
				})
			}
		})
	}
	for first := 0; first < keys; first += atOnce {
		next <- first
	}
	close(next)
	writers.Wait()
}
