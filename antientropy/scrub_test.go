package antientropy

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// fakeVerifier replaces Scrub.
type fakeVerifier struct {
	mu       sync.Mutex
	walks    []int         // partitions, in order
	bytes    int           // in each
	readTime time.Duration // for 64 KiB
	found    func(partition int) (storage.ScrubResult, error)
	took     []time.Duration
}

func (w *fakeVerifier) verify(partition int, pace func(int) error) (storage.ScrubResult, error) {
	start := time.Now()
	for read := 0; read < w.bytes; read += 64 << 10 {
		time.Sleep(w.readTime)
		if err := pace(64 << 10); err != nil {
			return storage.ScrubResult{}, err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.walks = append(w.walks, partition)
	w.took = append(w.took, time.Since(start))
	result, err := storage.ScrubResult{}, error(nil)
	if w.found != nil {
		result, err = w.found(partition)
	}
	result.Objects, result.Bytes = 10, int64(w.bytes)
	return result, err
}

func verifying(c *Config) { c.NoScrub, c.NoExchange, c.ScrubInterval = false, true, time.Hour }

// Each partition is scrubbed once per cycle, from a random start, at a low rate.
func TestScrubCoversAllPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, verifying)
		a := nodes[0]
		w := &fakeVerifier{bytes: 8 << 20}
		a.store.OnScrub = w.verify
		stop := run(t, a)
		time.Sleep(59 * time.Minute)
		if s := a.Status().Repair; s.ScrubAgeS != nil {
			t.Errorf("scrub age: got %v s, want nil", *s.ScrubAgeS)
		}
		time.Sleep(2 * time.Minute)
		s := a.Status().Repair
		require.NotNil(t, s.ScrubAgeS)
		assert.LessOrEqual(t, *s.ScrubAgeS, float64(120))
		assert.GreaterOrEqual(t, s.ScrubbedObjects, uint64(640))
		time.Sleep(time.Hour)
		stop()
		assert.InDelta(t, 130, len(w.walks), 2, "walks in two hours")
		first := slices.Sorted(slices.Values(w.walks[:64]))
		if len(slices.Compact(first)) != 64 {
			t.Errorf("walks of the first cycle: got %v, want 64 distinct partitions", w.walks[:64])
		}
		for _, took := range w.took {
			assert.InDelta(t, 2*time.Second, took, float64(100*time.Millisecond), "8 MiB at 4 MiB/s")
		}
	})
}

// If there is too much data for the minimum rate, the scrubber reads faster to complete the cycle
// in time.
func TestScrubFinishesWithinInterval(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, verifying)
		a := nodes[0]
		w := &fakeVerifier{bytes: 256 << 20} // four minutes for 16 GiB
		a.store.OnScrub = w.verify
		a.config.ScrubInterval = 4 * time.Minute
		a.Repairer.config.ScrubInterval = a.config.ScrubInterval
		stop := run(t, a)
		// the first partition is scrubbed before its size is known
		time.Sleep(4*time.Minute + time.Minute + 4*time.Minute)
		stop()
		if got := len(w.walks); got < 128 {
			t.Errorf("%d walks in two cycles, want 128", got)
		}
	})
}

// While client requests are slow, scrubbing uses the disk a tenth of the time.
func TestScrubYieldsToClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, func(c *Config) {
			verifying(c)
			c.Throttle.Pressure = func() float64 { return 100 }
		})
		a := nodes[0]
		w := &fakeVerifier{bytes: 8 << 20, readTime: 5 * time.Millisecond}
		a.store.OnScrub = w.verify
		stop := run(t, a)
		time.Sleep(10 * time.Minute)
		stop()
		for _, took := range w.took {
			assert.Equal(t, 10*128*w.readTime, took, "time for a partition")
		}
		assert.GreaterOrEqual(t, len(w.took), 8, "walks")
	})
}

// Damage that a scrub finds triggers an early exchange. A cycle with a failed scrub does not count
// as complete.
func TestScrubFindsDamage(t *testing.T) {
	effort.Require(t, effort.Full)
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 4, 3, func(c *Config) {
			verifying(c)
			c.NoExchange, c.Interval = false, 24*time.Hour
		})
		a := nodes[0]
		everywhere(t, nodes, 40)
		var broken atomic.Bool
		broken.Store(true)
		w := &fakeVerifier{bytes: 1000}
		w.found = func(partition int) (storage.ScrubResult, error) {
			if partition == 2 && broken.Load() {
				return storage.ScrubResult{WrongLeaves: 3, Corrupt: 1},
					errors.New("block is damaged")
			}
			return storage.ScrubResult{}, nil
		}
		a.store.OnScrub = w.verify
		stop := run(t, a)
		defer stop()
		time.Sleep(59 * time.Minute)
		s := a.Status().Repair
		assert.Equal(t, uint64(3), s.CorrectedLeaves)
		assert.Equal(t, uint64(1), s.DamagedObjects)
		assert.Nil(t, s.ScrubAgeS)
		assert.GreaterOrEqual(t, s.Exchanges, uint64(4), "two at the start, and one more with each peer")
		assert.LessOrEqual(t, s.Exchanges, uint64(6))
		broken.Store(false)
		time.Sleep(62 * time.Minute)
		if s := a.Status().Repair; s.ScrubAgeS == nil {
			t.Error("no complete cycle")
		}
	})
}

// A damaged leaf that an exchange finds is scrubbed immediately on the affected node, but not
// repeatedly.
func TestSuspectsAreScrubbedImmediately(t *testing.T) {
	for _, at := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			nodes := newNodes(t, 16, 3, nil) // NoScrub: only suspects are scrubbed
			everywhere(t, nodes, 100)
			s := nodes[at]
			correctTree := s.store.LoseObject(testKey(7))
			w := &fakeVerifier{}
			w.found = func(partition int) (storage.ScrubResult, error) {
				correctTree()
				return storage.ScrubResult{WrongLeaves: 1}, nil
			}
			s.store.OnScrub = w.verify
			other := nodes[1-at]
			for i := 1000; ; i++ { // another key of that leaf is new, so that the leaf is read
				if k := testKey(i); ring.Leaf(k.Token) == ring.Leaf(testKey(7).Token) {
					o := other.write(k, "new")
					defer func() {
						assert.Equal(t, string(o), s.store.Dump()[k], "the new key has not come")
					}()
					break
				}
			}
			stop := run(t, nodes[0])
			if at == 1 {
				stopOther := run(t, nodes[1])
				defer stopOther()
			}
			time.Sleep(15 * time.Second)
			stop()
			if want := []int{s.store.Group(testKey(7)).Partition}; !slices.Equal(w.walks, want) {
				t.Errorf("walked over %v, want %v", w.walks, want)
			}
			got, want := s.store.Dump()[testKey(7)], other.store.Dump()[testKey(7)]
			assert.Equal(t, want, got, "what had vanished has not come back")
		})
	}
}

// Scrubbing stops on cancellation, even in the middle of a partition.
func TestScrubStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 4, 3, verifying)
		w := &fakeVerifier{bytes: 1 << 40}
		nodes[0].store.OnScrub = w.verify
		stop := run(t, nodes[0])
		time.Sleep(time.Minute)
		start := time.Now()
		stop()
		if took := time.Since(start); took != 0 {
			t.Errorf("took %v, want 0s", took)
		}
	})
}
