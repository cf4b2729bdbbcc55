package storage

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
)

// frames are the places of the records of a journal or manifest that is shorter than a block.
func frames(b []byte) (at []int) {
	const header = 7 // checksum, length, kind
	for i := 0; i+header < len(b) && b[i+
		6] != 0; i += header + int(binary.LittleEndian.Uint16(b[i+4:])) {
		at = append(at, i)
	}
	return at
}

// The node is killed or loses power before each file operation in turn, and then a bit flips in one
// of the manifest's last records. goleveldb mistakes that record and its successors for a torn end,
// although a compaction that they describe has already deleted its input. No acknowledged write is
// missing.
func TestManifestCorruptedAfterCrash(t *testing.T) {
	t.Parallel()
	effort.Require(t, effort.Full)
	type kill struct {
		disk  *memdisk.Disk
		acked int
		op    string
	}
	var kills []kill
	var acked, removed atomic.Int64
	live := memdisk.New()
	rng := rand.New(rand.NewPCG(5, 5))
	s := mustOpen(t, small(t, live))
	_, end := underFault(live, func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpRemove && fd.Type == storage.TypeTable {
			defer removed.Add(1)
		}
		n := int(acked.Load()) // first: all of these were on disk before the disk is copied
		if op == memdisk.OpRead || op == memdisk.OpOpen ||
			fd.Type == storage.TypeJournal && (op == memdisk.OpWrite || n%8 > 0) {
			return nil // much of the same
		}
		for _, residue := range []memdisk.Residue{memdisk.Everything, memdisk.Something} {
			kills = append(kills, kill{
				live.Crash(residue, rng), n, fmt.Sprintf("%s %s, residue %d", op, fd, residue),
			})
		}
		return nil
	})
	for i := range 96 {
		if i == 64 {
			require.NoError(t, s.db.CompactRange(util.Range{}))
			for deadline := time.Now().Add(time.Minute); removed.Load() < 2; runtime.Gosched() {
				// the tables that it has replaced
				if time.Now().After(deadline) {
					t.Fatal("no table is removed")
				}
			}
		}
		mustPut(t, s, testKey(i), strings.Repeat("x", 500))
		require.NoError(t, wait(s))
		acked.Store(int64(i + 1))
	}
	end()
	mustClose(t, s)
	require.GreaterOrEqual(t, len(kills), 50, "crash points")
	for _, k := range kills {
		fd, err := k.disk.GetMeta()
		require.NoError(t, err)
		for back := 1; back <= 2; back++ {
			disk := k.disk.Crash(memdisk.Everything, nil)
			disk.Edit(fd, func(b []byte) []byte {
				if at := frames(b); len(at) >= back {
					b[at[len(at)-back]+7] ^= 1
				}
				return b
			})
			again := mustOpen(t, small(t, disk))
			missing := 0
			for i := range k.acked {
				if mustGet(t, again, testKey(i)) == nil {
					missing++
				}
			}
			if missing > 0 {
				t.Errorf("killed before %s, record %d from the end damaged: %d of %d keys are gone, want 0",
					k.op, back, missing, k.acked)
			}
			mustClose(t, again)
		}
	}
}
