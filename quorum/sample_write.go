package quorum

import (
	"slices"
	"time"

	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/quorum/tally"
)

// sampleWrite records how much sooner a successful write would have been acknowledged at weaker levels.
// It uses only the times of the replies that the write has received anyway.
func (w *write) sampleWrite() {
	f := &w.firstRound
	t := f.target
	// Without a quorum in the first round, the write has waited for a new ring, as it would at any level.
	if w.c.config.Samples == nil || t == nil || t.bucket.Linearizable || w.version.DiscardsExpired || t.self < 0 || f.tally.Verdict() != tally.Won {
		return
	}
	now := time.Now()
	waited := now.Sub(f.sentAt)
	savingWith := func(among tally.Set, need int) time.Duration {
		took, ok := f.timeUntilAcks(among, need)
		if !ok {
			return unknownSaving
		}
		return max(waited-took, 0)
	}

	savings := staleness.WriteSavings{unknownSaving, unknownSaving, unknownSaving}
	if t.need.Owners.Need > 1 {
		savings[staleness.WriteOne] = savingWith(t.countedOwners(), 1)
	}
	if len(t.layout.Regions()) > 1 {
		local := t.ownerQuorum(request.LocalQuorum, replica.ForWrite)
		if t.need.Owners.Need > local.Need {
			savings[staleness.WriteLocal] = savingWith(local.Replicas, local.Need)
		}
	}
	if f.tally.Durable.Has(t.self) {
		// The other replicas do not report how long they synced. This node's disk stands for theirs.
		savings[staleness.WriteUnsynced] = min(f.results[t.self].took, waited)
	}
	w.c.config.Samples.RecordWrite(now, t.key.Bucket, savings)
}

// timeUntilAcks returns how long it took until need of the given replicas had acknowledged the write,
// including any sync. ok is false if fewer have.
func (f *fanOut) timeUntilAcks(among tally.Set, need int) (took time.Duration, ok bool) {
	var buffer [tally.MaxReplicas]time.Duration
	times := buffer[:0]
	for i := range (among & f.tally.Acked &^ f.tally.Syncing).All() {
		times = append(times, f.results[i].took)
	}
	if need < 1 || len(times) < need {
		return 0, false
	}
	slices.Sort(times)
	return times[need-1], true
}
