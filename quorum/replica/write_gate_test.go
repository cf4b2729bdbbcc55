package replica

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The floor rises under many concurrent writers. When Raise has returned, no write of an older
// version is in progress.
func TestWriteGateUnderLoad(t *testing.T) {
	gate := NewWriteGate()
	const rounds, writers = 200, 8
	var holding [rounds + 1]atomic.Int64 // by version
	var stop atomic.Bool
	var group sync.WaitGroup
	var entered, refused atomic.Int64
	for w := range writers {
		group.Go(func() {
			for i := w; !stop.Load(); i++ {
				// may be below the floor by the time it enters
				version := min(gate.Floor()+uint64(i%3), rounds)
				hold := gate.Enter(version)
				if hold == nil {
					refused.Add(1)
					continue
				}
				holding[version].Add(1)
				entered.Add(1)
				runtime.Gosched()
				holding[version].Add(-1)
				hold.Leave()
			}
		})
	}
	for v := uint64(1); v <= rounds; v++ {
		for was := entered.Load(); entered.Load() < was+writers; {
			runtime.Gosched()
		}
		require.NoError(t, gate.RaiseFloor(t.Context(), v))
		for old := range v {
			if n := holding[old].Load(); n != 0 {
				t.Fatalf("%d writes of version %d behind the write gate of %d, want 0", n, old, v)
			}
		}
	}
	stop.Store(true)
	group.Wait()
	assert.NotZero(t, entered.Load(), "all %d attempts were refused", refused.Load())
	assert.Empty(t, gate.old, "old cohorts")
	assert.Equal(t, int64(1), gate.current.Load().refs.Load(), "references to the current cohort")
}

func BenchmarkWriteGate(b *testing.B) {
	gate := NewWriteGate()
	b.ReportAllocs()
	for b.Loop() {
		gate.Enter(1).Leave()
	}
}

func BenchmarkWriteGateParallel(b *testing.B) {
	gate := NewWriteGate()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			gate.Enter(1).Leave()
		}
	})
}
