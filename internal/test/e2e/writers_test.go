//go:build system

package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
)

// TestConcurrentWriters checks that the final siblings are exactly the versions that nothing
// replaced, and that no acknowledged write is lost. It runs without faults, with one node killed
// and restarted, and with one node paused and resumed.
func TestConcurrentWriters(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name  string
		fault func(ctx context.Context, nodes []*process) // returns after ctx is done
	}{
		{"no fault", func(ctx context.Context, _ []*process) { <-ctx.Done() }},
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
			// Clients that never pause share a few keys, so that most writes are concurrent.
			load := startClients(t, verify.Config{
				Workloads: []verify.Workload{verify.SetAdd, verify.Registers},
				Clients:   8,
				Keys:      6,
				Pace:      -1,
				Timeout:   time.Second, // the final reads wait until abandoned requests have timed out
				Seed:      1,
			}, nodes...)
			ctx, cancel := context.WithTimeout(t.Context(), effort.PickNightly(6*time.Second, 12*time.Second))
			defer cancel()
			test.fault(ctx, nodes)

			for _, p := range nodes { // the final reads skip a node that is not ready
				p.waitReady(30 * time.Second)
			}
			result := load.finish()
			assert.GreaterOrEqual(t, result.Report.Writes, 100, "acknowledged writes")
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
