package quorum

import (
	"slices"
	"testing"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
)

// recordingScheduler lists the calls of its methods.
type recordingScheduler []string

func (s *recordingScheduler) Yield()  { *s = append(*s, "yield") }
func (s *recordingScheduler) Detach() { *s = append(*s, "detach") }

// The shared read repair and the staleness checks run on other goroutines, and must not use the scheduler.
func TestReadTellsItsScheduler(t *testing.T) {
	withStaleOwner(t, request.DefaultBucket, func(t *testing.T, _ *cluster, stale *memNode, key ring.Key, _ *staleness.Recorder) {
		check := func(name string, want ...string) {
			var calls recordingScheduler
			readTimes(t, stale, key, ReadOptions{Scheduler: &calls}, 1)
			if !slices.Equal(calls, want) {
				t.Errorf("%s: got %q, want %q", name, calls, want)
			}
		}
		check("a read that repairs", "yield", "detach")
		check("the next read", "yield")
	})
}
