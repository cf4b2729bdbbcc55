package bucket

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/golden"
	"github.com/rondodb/rondo/quorum/request"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	keeping := request.DefaultBucket
	keeping.KeepChanges = time.Hour
	withHistory := request.DefaultBucket
	withHistory.KeepHistory = time.Hour
	golden.Check(t,
		golden.Constant("version", FormatVersion),
		golden.Wire("settings", entryList{
			{name: "changing", entry: Entry{Settings: request.DefaultBucket, Changing: true, ChangeRevision: 1, ChangedBy: "n"}},
			{name: "dropped", entry: Entry{Settings: request.DefaultBucket, UsesDefaults: true, Generations: Generations{Current: 3, AfterLastDrop: 2}}},
			{name: "unused", entry: Entry{Settings: request.DefaultBucket, Unused: true}},
		}),
		golden.Wire("change log", entryList{{name: "b", entry: Entry{Settings: keeping, ChangeLogID: 1}}}),
		golden.Wire("history", entryList{{name: "b", entry: Entry{Settings: withHistory, History: HistoryState{Generation: 1, Since: 2, Restoring: 3}}}}),
	)
}
