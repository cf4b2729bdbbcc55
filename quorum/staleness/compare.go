package staleness

import (
	"math"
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
	for _, version := range latest.Siblings {
		if seen.Clock.Contains(version.Dot) {
			continue
		}
		missing++
		if version.Time < began {
			age = max(age, time.Duration(began-version.Time))
		}
	}
	if missing == 0 {
		return Verdict{}
	}

	// A frequently written key always has a write in progress, which hides the versions before it.
	missedFinishedWrite := age > 0 && !unsynced
	if !missedFinishedWrite && !missedReplacedVersion(seen, latest, missing, began) {
		return Verdict{}
	}
	return Verdict{Stale: true, Age: age}
}

// missedReplacedVersion reports whether seen probably lacks a version that was written before began, and
// has been replaced since. missing is the number of siblings of latest that it lacks.
//
// Clocks tell how many such versions there were, but not when. They are taken to be spread at random
// between the newest versions of the two objects.
func missedReplacedVersion(seen, latest vclock.Object, missing int, began uint64) bool {
	replaced := -float64(missing)
	latest.Clock.Dots(func(dot vclock.Dot, contiguous bool) bool {
		switch {
		case seen.Clock.Contains(dot):
		case contiguous:
			replaced += float64(dot.Counter - min(dot.Counter, seen.Clock.NextCounter(dot.Actor)) + 1)
		default:
			replaced++
		}
		return true
	})

	from := seen.MaxTime()
	to := latest.MaxTime()
	switch {
	case replaced < 1 || seen.Empty() || began <= from:
		return false
	case to <= began:
		return true
	}
	shareAfterRead := float64(to-began) / float64(to-from)
	allAfterRead := math.Pow(shareAfterRead, replaced)
	return allAfterRead < 0.5
}

func hasValue(object vclock.Object, now uint64) bool {
	state := object.StateAt(now)
	return state == vclock.Live || state == vclock.Mixed
}
