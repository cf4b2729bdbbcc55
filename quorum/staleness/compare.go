package staleness

import (
	"time"

	"github.com/rondodb/rondo/storage/vclock"
)

// Verdict says whether a read missed a write. The zero value means that it did not.
type Verdict struct {
	Stale bool

	// Age is how long before the read the oldest missing version was written. It is 0 if that is
	// unknown, because the version has been replaced since.
	Age time.Duration
}

// Compare decides whether a read that returned seen has missed a write that was acknowledged before
// the read began. latest is what all replicas that were asked hold together, after conflict resolution.
// began is in nanoseconds since 1970. unsynced means that one of them was still waiting for a write of
// the key to finish.
//
// Replicas also differ while a write is in progress, and no read has to return such a write. Nobody
// records when a write was acknowledged, so this is an estimate.
func Compare(seen, latest vclock.Object, began uint64, unsynced bool) Verdict {
	if !hasValue(seen, began) && !hasValue(latest, began) {
		// Tombstones, expired values and garbage collected keys all read as "not found".
		return Verdict{}
	}

	var age time.Duration
	missing := 0
	explained := seen.Clock
	for _, version := range latest.Siblings {
		if seen.Clock.Contains(version.Dot) {
			continue
		}
		missing++
		explained = explained.With(version.Dot)
		if version.Time < began {
			age = max(age, time.Duration(began-version.Time))
		}
	}
	if missing == 0 {
		return Verdict{}
	}

	// A frequently written key always has a write in progress. It is stale if it also lacks a version
	// that has been replaced already.
	missedReplacedVersion := !seen.Empty() && !explained.Covers(latest.Clock)
	missedFinishedWrite := age > 0 && !unsynced
	if !missedReplacedVersion && !missedFinishedWrite {
		return Verdict{}
	}
	return Verdict{Stale: true, Age: age}
}

func hasValue(object vclock.Object, now uint64) bool {
	state := object.StateAt(now)
	return state == vclock.Live || state == vclock.Mixed
}
