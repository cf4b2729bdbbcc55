package transfer

import (
	"errors"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// completeLevel is the consistency level at which a read includes the acknowledged local writes of
// every region. With one region, it is the same as quorum.
const completeLevel = "each"

// adviceNodesDown says what to do about a lost quorum if no flag helps.
const adviceNodesDown = "rondo status shows which nodes are down"

// completeLevelOf is completeLevel for a bucket whose settings are known. A linearizable one has no
// local writes, so a majority is enough, and is still there when one of three regions is down.
func completeLevelOf(bucket api.Bucket) string {
	if bucket.Consistency == api.Linearizable {
		return "quorum"
	}
	return completeLevel
}

// isComplete reports whether reads at a level include all that those at completeLevel do.
func isComplete(level string) bool { return level == completeLevel || level == "all" }

// warnIfIncomplete warns of a level that may miss acknowledged writes.
func warnIfIncomplete(s *shell.Session, level string) {
	if !isComplete(level) {
		s.Note("warning: reading with consistency %s instead of each: acknowledged writes may be missing, such as those of another region, and deleted keys may be included", level)
	}
}

func isQuorumLost(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Code == api.CodeQuorumUnavailable
}
