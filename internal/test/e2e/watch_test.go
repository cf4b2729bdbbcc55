//go:build system

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/effort"
)

// A thousand watchers of unchanging keys cost a node less than 100 MiB and almost no CPU.
func TestIdleWatchersAreCheap(t *testing.T) {
	t.Parallel()
	const watchers, limit = 1000, 100 // MiB
	nodes := startCluster(t, 3)
	p := nodes[0]
	measure := func(what string) (memory, load float64) {
		t.Helper()
		span := effort.PickNightly(10*time.Second, 20*time.Second)
		before := p.metric("process_cpu_seconds_total")
		time.Sleep(span) // the measurement interval
		load = (p.metric("process_cpu_seconds_total") - before) / span.Seconds()
		memory = p.resident()
		t.Logf("%s: %.0f MiB, %.2f %% of a core", what, memory, 100*load)
		return memory, load
	}
	memory, load := measure("nobody watches")
	streams := &http.Client{Transport: &http.Transport{}}
	defer streams.CloseIdleConnections()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	begun := make(chan error, watchers)
	for i := range watchers {
		running.Go(func() {
			r, err := http.NewRequestWithContext(ctx, "GET", fmt.Sprintf("%s/v1/watch/flags?prefix=app%d/", p.url, i), nil)
			if err != nil {
				begun <- err
				return
			}
			response, err := streams.Do(r)
			if err != nil {
				begun <- err
				return
			}
			defer response.Body.Close()
			lines := bufio.NewScanner(response.Body)
			lines.Scan()
			begun <- lines.Err()
			for lines.Scan() { // discard progress markers
			}
		})
	}
	for range watchers {
		require.NoError(t, <-begun)
	}
	if got := p.metric("rondo_watchers"); got != watchers {
		t.Errorf("got %v watchers, want %d", got, watchers)
	}
	more, busier := measure(fmt.Sprint(watchers, " watchers"))
	if more-memory > limit {
		t.Errorf("%d watchers take %.0f MiB, want at most %d", watchers, more-memory, limit)
	}
	if busier-load > 0.05 { // a generous limit, for busy machines
		t.Errorf("%d watchers take %.1f %% of a core, want at most 5 %%", watchers, 100*(busier-load))
	}
}

// Watchers of a bucket have the latest state of every key two seconds after a node is killed,
// paused or replaced.
func TestWatchersThroughFaults(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	var urls []string
	for _, p := range nodes {
		urls = append(urls, p.url)
	}
	c, err := client.New(client.Config{Nodes: urls, Timeout: time.Second})
	require.NoError(t, err)
	defer c.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	var mu sync.Mutex // guards known
	known := make([]map[string]string, len(nodes))
	for i := range known {
		known[i] = map[string]string{}
		running.Go(func() {
			for o, err := range c.Prefer(i).Watch(ctx, "watched", "") {
				if err != nil {
					continue // no node is available right now
				}
				mu.Lock()
				delete(known[i], string(o.Key))
				if len(o.Values) > 0 {
					known[i][string(o.Key)] = string(o.Values[0].Data)
				}
				mu.Unlock()
			}
		})
	}
	const keys = 20
	for _, fault := range []struct {
		name       string
		begin, end func()
	}{
		{"none", func() {}, func() {}},
		{"killed", nodes[0].kill, func() { nodes[0].start(); nodes[0].waitReady(20 * time.Second) }},
		{"frozen", nodes[1].freeze, nodes[1].resume},
		{"drained", nodes[2].drain, func() { nodes[2].start(); nodes[2].waitReady(20 * time.Second) }},
	} {
		writing, stop := context.WithCancel(ctx)
		var writer sync.WaitGroup
		writer.Go(func() {
			for n := 0; writing.Err() == nil; n++ {
				key := fmt.Sprint("k", n%keys)
				if n%7 == 6 {
					_, _ = c.Delete(ctx, "watched", key) // a failed write may still be applied
				} else {
					_, _ = c.Put(ctx, "watched", key, fmt.Append(nil, fault.name, n))
				}
			}
		})
		time.Sleep(300 * time.Millisecond) // the load keeps running, including during the fault
		fault.begin()
		time.Sleep(2 * time.Second)
		fault.end()
		time.Sleep(300 * time.Millisecond)
		stop()
		writer.Wait()
		over := time.Now()
		for {
			want, wrong := map[string]string{}, []string(nil)
			for i := range keys {
				o, err := c.Get(ctx, "watched", fmt.Sprint("k", i))
				if err != nil {
					wrong = append(wrong, err.Error())
				} else if len(o.Values) > 0 {
					want[string(o.Key)] = string(o.Values[0].Data)
				}
			}
			mu.Lock()
			for i, got := range known {
				if !maps.Equal(got, want) {
					wrong = append(wrong, fmt.Sprintf("watcher %d knows %v, want %v", i, got, want))
				}
			}
			mu.Unlock()
			took := time.Since(over)
			if len(wrong) == 0 {
				t.Logf("%s: all is known after %v", fault.name, took.Round(time.Millisecond))
				break
			}
			// node.TestWatchersKnowTheLastState bounds the delay, in virtual time.
			if took > 30*time.Second {
				t.Errorf("%s: mismatches after %v: got %s, want none within 30s", fault.name, took, strings.Join(wrong, "\n"))
				break
			}
			time.Sleep(20 * time.Millisecond) // a poll, bounded by the limit
		}
	}
}
