package directory

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/storage/engine/disk"
)

func TestEveryFormatHasAGoldenDirectory(t *testing.T) {
	golden.CheckEveryFormat(t, "cluster.zip", "n1/node.json", Format)
}

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t,
		golden.JSON("node.json", Identity{
			Format: 3, ID: "0123456789abcdef0123456789abcdef", Created: time.Unix(1000, 0).UTC(), DatabaseCreated: true,
			Salvage:       &PendingSalvage{Reason: "why", JournalsOnly: true, Unreadable: true},
			ReadFailures:  [2]time.Time{time.Unix(2000, 0).UTC(), time.Unix(3000, 0).UTC()},
			NeedsRebuild:  true,
			Starts:        []uint64{2, 1},
			LastOpened:    2,
			Leaving:       true,
			CleanShutdown: &CleanShutdown{Incarnation: 3, FileSizes: map[string]int64{"000001.log": 4}},
			FileID:        disk.FileID{Inode: 5, BirthTime: 6},
			IsCopy:        true,
		}),
		golden.JSON("safeguards", Safeguards{Secret: true, LimitsAnonymous: true}),
	)
}
