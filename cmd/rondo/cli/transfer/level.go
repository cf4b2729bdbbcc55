package transfer

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// completeLevel is the consistency level at which a read includes the acknowledged local writes of
// every region. With one region, it is the same as quorum.
const completeLevel = "each"

// adviceNodesDown says what to do about a lost quorum if no flag helps.
const adviceNodesDown = "rondo status shows which nodes are down"

// weakestLevelSeeingAllWrites returns the weakest level at which reads of a bucket see all
// acknowledged writes. A linearizable bucket has no local writes, so a quorum suffices, and that is
// still available while one of three regions is down.
func weakestLevelSeeingAllWrites(bucket api.Bucket) string {
	if bucket.Consistency == api.Linearizable {
		return "quorum"
	}
	return completeLevel
}

// seesAllWrites reports whether a consistency level is at least as strong as completeLevel.
func seesAllWrites(level string) bool { return level == completeLevel || level == "all" }

// warnIfIncomplete prints a warning if reads at a level may miss acknowledged writes.
func warnIfIncomplete(s *shell.Session, level string) {
	if !seesAllWrites(level) {
		s.Logf("warning: reading with consistency %s instead of each: acknowledged writes may be missing, such as those of another region, and deleted keys may be included", level)
	}
}
