package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// A quorum read does not return a write in progress until a quorum has it on disk. A read with r=1
// does, and so does any read of a write that requested no sync.
func TestReadsWaitForDirtyObjectsToSync(t *testing.T) {
	const slow = 50 * time.Millisecond
	for _, test := range []struct {
		name string
		dw   request.Level
		r    request.Level
		want time.Duration
	}{
		{"a quorum", request.Quorum, request.Quorum, slow},
		{"one replica", request.Quorum, 1, 0},
		{"nobody asked for a sync", request.None, request.Quorum, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4)
				defer c.close()
				key := ring.NewKey("b", "k")
				for _, n := range c.nodes {
					n.store.set(func() { n.store.syncDelay = slow })
				}
				c.setFates(func(_, _ ring.NodeID,
					_ string,
				) fate {
					return fate{delay: time.Microsecond}
				})
				owners := c.owners(key)
				done := make(chan error)
				go func() {
					_, err := owners[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{DW: test.dw})
					done <- err
				}()
				time.Sleep(time.Millisecond)
				for _, n := range owners[1:] {
					began := time.Now()
					got, err := n.coordinator.Get(t.Context(), key, ReadOptions{R: test.r})
					took := time.Since(began)
					require.NoError(t, err)
					assert.Equal(t, []string{"v"}, values(got.Object))
					assert.LessOrEqual(t, got.Receipt.Repaired, 0)
					if n == owners[1] && took.Round(10*time.Millisecond) != test.want {
						t.Errorf("took %v, want %v", took, test.want)
					}
				}
				assert.NoError(t, <-done)
				if reads := c.sent("write"); test.want == 0 && reads != 2 {
					t.Errorf("%d messages to write, want those of the write", reads)
				}
			})
		})
	}
}

// An object that was dirty when it was read, but is on disk by the time the replicas have been
// compared, is not synced again.
func TestReadDoesNotRepeatASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key, trip := ring.NewKey("b", "k"), 20*time.Millisecond
		for _, n := range c.nodes {
			n.store.set(func() { n.store.syncDelay = 30 * time.Millisecond })
		}
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: trip} })
		owners := c.owners(key)
		wrote := make(chan error)
		go func() {
			_, err := owners[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			wrote <- err
		}()
		time.Sleep(35 * time.Millisecond) // the others have it on disk after 50
		began := time.Now()
		got, err := owners[1].coordinator.Get(t.Context(), key, ReadOptions{})
		took := time.Since(began)
		require.NoError(t, err)
		assert.Equal(t, []string{"v"}, values(got.Object))
		assert.Equal(t, trip, took)
		assert.NoError(t, <-wrote)
	})
}
