package bulk

import (
	"github.com/rondodb/rondo/api"
)

// CompleteLevel is the consistency level at which a read includes the acknowledged local writes of
// every region. With one region, it is the same as quorum.
const CompleteLevel = "each"

// weakestLevelSeeingAllWrites returns the weakest level at which reads of a bucket see all
// acknowledged writes. A linearizable bucket has no local writes, so a quorum suffices, and that is
// still available while one of three regions is down.
func weakestLevelSeeingAllWrites(bucket api.Bucket) string {
	if bucket.Consistency == api.Linearizable {
		return "quorum"
	}
	return CompleteLevel
}

// seesAllWrites reports whether a consistency level is at least as strong as CompleteLevel.
func seesAllWrites(level string) bool { return level == CompleteLevel || level == "all" }

// warnIfIncomplete warns if reads at a level may miss acknowledged writes.
func (e Engine) warnIfIncomplete(level string) {
	if !seesAllWrites(level) {
		e.warnf("reading with consistency %s instead of each: acknowledged writes may be missing, such as those of another region, and deleted keys may be included", level)
	}
}
