package storage

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
)

// awaitCompactions lets a store in virtual time come to rest.
func awaitCompactions() {
	time.Sleep(5 * time.Second)
	synctest.Wait()
}

// F32, F33: a store whose volume is 80% full recovers from the loss of a table or of its manifest. It
// keeps the newest values, and accepts writes again.
func TestSalvageOnNearlyFullVolume(t *testing.T) {
	race.SkipSlow(t)
	const volume = 40 << 20
	for name, c := range map[string]struct {
		damaged    storage.FileType
		overwrites int // of 10 writes
	}{
		"table":                     {storage.TypeTable, 0},
		"manifest":                  {storage.TypeManifest, 0},
		"manifest after overwrites": {storage.TypeManifest, 3},
	} {
		t.Run(name, func(t *testing.T) {
			if c.damaged == storage.TypeManifest {
				effort.Require(t, effort.Full)
			}
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
				live := memdisk.New()
				live.SetCapacity(volume)
				cfg := small(t, live)
				cfg.WriteBuffer = 1 << 20
				s := mustOpen(t, cfg)
				source := rand.NewChaCha8([32]byte{})
				rng := rand.New(source)
				var want []string
				for writes := 0; live.Used() < volume*8/10; writes++ {
					i := len(want)
					if i > 0 && rng.IntN(10) < c.overwrites {
						i = rng.IntN(i)
					} else {
						want = append(want, "")
					}
					want[i] = noise(source, 8000)
					mustPut(t, s, plainKey(i), want[i])
					if writes%20 == 0 {
						awaitCompactions()
					}
				}
				s.db.reportFailure(ErrCorrupt)
				mustClose(t, s)

				files, err := live.List(c.damaged)
				require.NoError(t, err)
				require.True(t, live.Edit(files[len(files)/2], func(b []byte) []byte { return b[:10] }))
				s = mustOpen(t, cfg)
				defer mustClose(t, s)
				awaitCompactions()
				assert.True(t, reportsLoss(t, s))
				assert.Less(t, s.Backlog(), admission.Paced)

				lost := 0
				for i, value := range want {
					if mustGet(t, s, plainKey(i)) == nil {
						lost++
						continue
					}
					wantValues(t, s, plainKey(i), value)
				}
				if c.damaged == storage.TypeManifest {
					assert.Zero(t, lost)
				}
				assert.Less(t, lost, 20, "more than one table is lost")

				// These writes cause compactions on all levels.
				for i := range 300 {
					mustPut(t, s, plainKey(len(want)+i), noise(source, 8000))
					if i%20 == 0 {
						awaitCompactions()
					}
				}
				awaitCompactions()
				var stats leveldb.DBStats
				require.NoError(t, s.db.Stats(&stats))
				assert.Less(t, stats.LevelTablesCounts[0], 6, "tables by level: %v", stats.LevelTablesCounts)
			})
		})
	}
}
