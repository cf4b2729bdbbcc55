package node

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/effort"
)

// view is the last state that a watcher has received for each key.
type view struct {
	name string
	mu   sync.Mutex
	keys map[string]string
}

func (v *view) set(o *api.Object, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil {
		return // no node is available right now
	}
	var values []string
	for _, version := range o.Values {
		values = append(values, string(version.Data))
	}
	v.keys[string(o.Key)] = strings.Join(values, " ")
	if len(values) == 0 {
		delete(v.keys, string(o.Key))
	}
}

// Clients watch a bucket under write load while nodes are killed, paused, partitioned and replaced.
// Two seconds after each fault, every watcher has the latest state of every key. Watchers wait
// longer only if their node loses power, or drops connections during a partition, because memnet
// has no TCP keepalive.
func TestWatchersKnowTheLastState(t *testing.T) {
	simulated(t, func(t *testing.T, s *simulation) {
		do := func(line string) {
			t.Helper()
			if _, err := s.run(line); err != nil {
				t.Fatalf("%s: %v\n%s", line, err, s.log.tail(50))
			}
		}
		do("cluster 3 spare=1")
		nodes, _ := s.urls()
		c, err := client.New(client.Config{
			Nodes: nodes, Dial: s.dialFromClients, Timeout: time.Second,
		})
		require.NoError(t, err)
		defer c.Close()
		const keys = 12
		// write changes keys of its own until the context ends, each time to a new value.
		write := func(ctx context.Context, writer, round int) {
			own := c.Prefer(writer)
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprint("k", writer*keys/3+n%(keys/3))
				if n%7 == 6 {
					_, _ = own.Delete(ctx, "watched", key) // a failed write may still be applied
				} else {
					_, _ = own.Put(ctx, "watched", key, fmt.Append(nil, round, ".", n))
				}
				time.Sleep(30 * time.Millisecond)
			}
		}
		faults := []string{
			"wait 1s", "crash n1 for 3s", "pause n2 for 8s", "power n3 for 2s",
			"isolate n1 for 15s", "drain n2 for 1s", "split n1 / n2 n3 for 5s", "reset n1 n2",
			"crash n1 n2 for 2s", "blackout all", "lossy 20% for 5s", "split n1 / n2 n3 for 50s",
			"start n4", "join n4", "replace n1 n4",
		}
		if !effort.AtLeast(effort.Full) {
			faults = faults[:2]
		}
		for round, fault := range faults {
			ctx, cancel := context.WithCancel(t.Context())
			var views []*view
			var watchers, writers sync.WaitGroup
			for i := range 3 { // one on each node
				v := &view{name: fmt.Sprint("watcher ", i+1), keys: map[string]string{}}
				views = append(views, v)
				watchers.Go(func() {
					for o, err := range c.Prefer(i).Watch(ctx, "watched", "") {
						v.set(o, err)
					}
				})
			}
			writing, stop := context.WithCancel(ctx)
			for w := range 3 {
				writers.Go(func() { write(writing, w, round) })
			}
			do("wait 500ms")
			began := time.Now()
			do(fault)
			if _, lasts, found := strings.Cut(fault, " for "); lasts == "50s" {
				do("wait 12s") // by then, the watchers of n1 have gone to another node
			} else if found {
				do("wait " + lasts)
			}
			do("wait 500ms")
			if strings.Contains(fault, "n4") {
				do("wait 2s")
				do("until stable n2")
			}
			stop()
			writers.Wait()
			over, limit := time.Now(), 2*time.Second
			if kind, _, _ := strings.Cut(fault, " "); kind == "power" || kind == "blackout" ||
				kind == "isolate" {
				limit += 22 * time.Second
			}
			for wrong := []string{""}; len(wrong) > 0; time.Sleep(50 * time.Millisecond) {
				wrong = nil
				want, err := readAll(ctx, c.Prefer(1), keys)
				if err != nil {
					wrong = append(wrong, err.Error())
				}
				for _, v := range views {
					v.mu.Lock()
					if !maps.Equal(v.keys, want) {
						wrong = append(wrong, fmt.Sprintf("%s knows %v, want %v", v.name, v.keys, want))
					}
					v.mu.Unlock()
				}
				if took := time.Since(over); len(wrong) > 0 && took > limit {
					t.Errorf("%s: mismatches after %v: got %s, want none within %v\n%s",
						fault, took, strings.Join(wrong, "\n"), limit, s.log.tail(30))
					break
				} else if len(wrong) == 0 {
					t.Logf("%s: right after %v, in all %v", fault, took.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
				}
			}
			cancel()
			watchers.Wait()
			do("reconnected")
		}
	})
}

// readAll reads the keys that the writers use.
func readAll(ctx context.Context, c *client.Client, keys int) (map[string]string, error) {
	v := view{keys: map[string]string{}}
	for i := range keys {
		o, err := c.Get(ctx, "watched", fmt.Sprint("k", i))
		if err != nil {
			return nil, err
		}
		v.set(o, nil)
	}
	return v.keys, nil
}
