package bucket

import "github.com/rondodb/rondo/ring"

// firstTransient is the lowest transient generation. Counting the drops of one name never reaches it.
//
// A transient generation leaves no entry behind, so tables that come and go do not slow down the
// registry. Its number is firstTransient plus the version of the settings that start it. Any later
// settings that do not list it thereby prove that it was dropped. The name then refers to generation 0
// again, so a transient generation may start only if no node holds a key of generation 0.
//
// A node whose disk is rolled back can still accept one afterward. Generation 0 therefore counts as
// superseded until the drop, so that such a key is saved and does not block the node's recovery.
const firstTransient = 1_000_000_000

func isTransient(generation uint64) bool { return generation >= firstTransient }

// Generations records which generations of a bucket have ended, and how. See ring.BucketID.
type Generations struct {
	// Current is the generation that the bucket's name refers to.
	Current uint64

	// AfterLastDrop is the generation that the last drop started. All lower ones are dropped, and
	// those from here up to Current, exclusive, are superseded. Transient generations do not count.
	AfterLastDrop uint64
}

// stateOf returns the state of a generation. settingsVersion is that of the settings that contain g.
func (g Generations) stateOf(generation, settingsVersion uint64) ring.GenerationState {
	switch {
	case generation == g.Current:
		return ring.GenerationCurrent
	case isTransient(generation) && generation <= firstTransient+settingsVersion:
		return ring.GenerationDropped
	case generation > g.Current, generation > 0 && isTransient(g.Current): // counted generations follow a transient one
		return ring.GenerationFuture
	case generation < g.AfterLastDrop:
		return ring.GenerationDropped
	}
	return ring.GenerationSuperseded
}
