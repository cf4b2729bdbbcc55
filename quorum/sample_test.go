package quorum

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// withStaleOwner runs a test through an owner that has missed a write of the key a minute ago.
func withStaleOwner(t *testing.T, settings request.Bucket, test func(t *testing.T, c *cluster, stale *memNode, key ring.Key, samples *staleness.Recorder)) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newClusterWith(t, 3, "b", settings)
		defer c.close()
		owners := c.owners(key)
		stale := owners[0]
		c.set(func() { c.down[stale.id] = true })
		mustWrite(t, owners[1], key, request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(`{"a":1}`)}, WriteOptions{})
		time.Sleep(time.Minute)
		c.set(func() { c.down[stale.id] = false })

		samples := new(staleness.Recorder)
		stale.coordinator.config.Samples = samples
		stale.coordinator.config.ReadsPerCheckCall = 1
		test(t, c, stale, key, samples)
	})
}

func readTimes(t *testing.T, n *memNode, key ring.Key, options ReadOptions, times int) {
	t.Helper()
	for range times {
		_, err := n.coordinator.Get(t.Context(), key, options)
		require.NoError(t, err)
	}
	synctest.Wait()
}

func TestStalenessIsSampledInEveryBucketType(t *testing.T) {
	types := map[string]func(*request.Bucket){
		"siblings": func(*request.Bucket) {},
		"lww":      func(b *request.Bucket) { b.LWW = true },
		"merge":    func(b *request.Bucket) { b.Merge = true },
	}
	for name, set := range types {
		t.Run(name, func(t *testing.T) {
			settings := request.DefaultBucket
			set(&settings)
			withStaleOwner(t, settings, func(t *testing.T, _ *cluster, stale *memNode, key ring.Key, samples *staleness.Recorder) {
				// All checks find the key stale, because they repair nothing.
				readTimes(t, stale, key, ReadOptions{R: 1}, 20)
				served := samples.Totals().Served[staleness.ReadOne]
				assert.GreaterOrEqual(t, served.Samples, uint64(5), "checks of reads at r=one")
				assert.Equal(t, served.Reads, served.Stale, "checks of reads at r=one")
				// The first quorum read repairs it.
				readTimes(t, stale, key, ReadOptions{}, 3)
				assert.Equal(t, staleness.Counts{Samples: 3, Reads: 3, Stale: 1}, samples.Totals().Predicted[staleness.ReadOne], "predictions of quorum reads")
				age := samples.Recent(time.Now(), key.Bucket).Reads[staleness.ReadOne].Age.Quantile(0.5)
				assert.GreaterOrEqual(t, age, 45*time.Second, "median staleness")
				assert.LessOrEqual(t, age, 75*time.Second, "median staleness")
			})
		})
	}
}

func TestCheckReservesAValueThatTheReadHasMissed(t *testing.T) {
	withStaleOwner(t, request.DefaultBucket, func(t *testing.T, c *cluster, stale *memNode, key ring.Key, samples *staleness.Recorder) {
		large, _ := vclock.Object{}.Put(999, vclock.Object{}.Clock, vclock.Sibling{Time: 1, Value: make([]byte, 1<<20)})
		others := c.owners(key)[1:]
		for _, node := range others {
			mustMerge(t, node, key, large)
			node.store.set(func() { node.store.cold = true })
		}
		memory := stale.memory().Coordinator

		release := exhaust(memory)
		assertNoDiskReads(t, others, func() { readTimes(t, stale, key, ReadOptions{R: 1}, 20) })

		release()
		readTimes(t, stale, key, ReadOptions{R: 1}, 20)
		assert.NotZero(t, samples.Totals().Served[staleness.ReadOne].Stale, "stale reads that were found")
		assert.Zero(t, memory.Used())
	})
}

func TestLinearizableReadsAreNotSampled(t *testing.T) {
	settings := request.DefaultBucket
	settings.Linearizable = true
	withStaleOwner(t, settings, func(t *testing.T, _ *cluster, stale *memNode, key ring.Key, samples *staleness.Recorder) {
		readTimes(t, stale, key, ReadOptions{}, 3)
		assert.Equal(t, staleness.Totals{}, samples.Totals())
	})
}

// A read at r=one would have avoided this replica, so its staleness must not be predicted.
func TestPredictionAvoidsAReplicaThatIsCatchingUp(t *testing.T) {
	withStaleOwner(t, request.DefaultBucket, func(t *testing.T, _ *cluster, stale *memNode, key ring.Key, samples *staleness.Recorder) {
		stale.start(Config{Samples: samples, Freshness: func(ring.ReplicaGroup) message.Freshness { return message.Restarted }})
		readTimes(t, stale, key, ReadOptions{}, 1)
		predicted := samples.Totals().Predicted[staleness.ReadOne]
		assert.Equal(t, uint64(1), predicted.Samples)
		assert.Zero(t, predicted.Stale)
	})
}

// silentPeers never responds to a read before its deadline.
type silentPeers struct {
	Peers
	reads atomic.Int64
}

func (p *silentPeers) Read(ctx context.Context, _ ring.NodeID, _ uint64, _ ring.Key, _ message.ReadMode, done func(message.ReadResult, error)) {
	p.reads.Add(1)
	deadline, _ := ctx.Deadline()
	time.AfterFunc(time.Until(deadline), func() { done(message.ReadResult{}, context.DeadlineExceeded) })
}

func TestChecksNeverAffectReads(t *testing.T) {
	withStaleOwner(t, request.DefaultBucket, func(t *testing.T, c *cluster, stale *memNode, key ring.Key, samples *staleness.Recorder) {
		peers := &silentPeers{Peers: stale.coordinator.config.Peers}
		stale.coordinator.config.Peers = peers
		began := time.Now()
		readTimes(t, stale, key, ReadOptions{R: 1}, 4*maxChecks)
		if took := time.Since(began); took != 0 {
			t.Errorf("the reads waited %v, want 0s", took)
		}
		if got := peers.reads.Load(); got != 2*maxChecks {
			t.Errorf("%d calls are in progress, want %d", got, 2*maxChecks)
		}

		time.Sleep(2 * checkTimeout)
		for _, id := range c.ids {
			assert.NoError(t, stale.coordinator.checkReachable(id, time.Now()), "after the checks")
		}
		assert.Equal(t, staleness.Totals{}, samples.Totals(), "checks without a response were counted")
	})
}

func TestFewReadsAreChecked(t *testing.T) {
	withStaleOwner(t, request.DefaultBucket, func(t *testing.T, c *cluster, stale *memNode, key ring.Key, _ *staleness.Recorder) {
		const reads = 6400
		stale.coordinator.config.ReadsPerCheckCall = defaultReadsPerCheckCall
		before := c.sent("read")
		readTimes(t, stale, key, ReadOptions{R: 1}, reads)
		calls := c.sent("read") - before
		assert.GreaterOrEqual(t, calls, reads/100, "calls caused by %d reads", reads)
		assert.LessOrEqual(t, calls, reads/50, "calls caused by %d reads", reads)
	})
}

// BenchmarkSampling measures the work that sampling adds to a request on its coordinator. For r=one,
// that includes the checks, but not the cost of their messages.
func BenchmarkSampling(b *testing.B) {
	for name, level := range map[string]request.Level{"quorum": request.Quorum, "one": 1} {
		b.Run(name, func(b *testing.B) {
			var attempt *readAttempt
			var result ReadResult
			benchmark(b, func(c *Coordinator, ctx context.Context, key ring.Key) error {
				if attempt == nil {
					c.config.Samples = new(staleness.Recorder)
					options := ReadOptions{R: level, purpose: sampledRead}
					target, e := c.readTarget(key, options)
					if e != nil {
						return e
					}
					attempt = new(c.newReadAttempt(&target, options))
					outcome := attempt.run(ctx)
					if outcome.err != nil {
						return outcome.err
					}
					result = outcome.result
				}
				attempt.sampleRead(nil, result.Object)
				return nil
			})
		})
	}
}
