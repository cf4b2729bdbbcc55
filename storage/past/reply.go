package past

import (
	"cmp"
	"math"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// state is what the replicas of a quorum know about one state of a key.
type state struct {
	vclock.Object
	isFinal    bool
	isRestored bool

	// Replicas that have missed writes disagree on when the state was replaced. This is the latest of
	// their times, and math.MaxUint64 for a replica's current state.
	lastUntil uint64
}

// reply is the merged answer of a quorum for one key of a view.
type reply struct {
	states []state // newest first; all that the quorum has after the time more
	more   uint64  // 0 if no replica has left out a state

	// These are versions of a register that include its chosen states, or are empty.
	head       vclock.Object // the latest that a replica has
	laterFinal vclock.Object // the first that was garbage collected after the view's time
}

// parseReply decodes the merge of the objects from NewReply, for a view with the given At and Count.
func parseReply(merged vclock.Object, at uint64, count int) (r reply, err error) {
	items, err := itemsOf(merged)
	if err != nil {
		return reply{}, err
	}
	var erasedUpTo, headCounter uint64
	for _, item := range items {
		var object vclock.Object
		if item.State != nil {
			if object, err = vclock.DecodeObject(item.State); err != nil {
				return reply{}, err
			}
		}
		switch {
		case item.Kind == Erasure:
			erasedUpTo = max(erasedUpTo, item.Time)
		case item.Kind == More:
			r.more = max(r.more, item.Time)
		case item.Kind == Head && item.Counter > headCounter:
			r.head = object
			headCounter = item.Counter
		case item.Kind == Final && item.Time > at:
			r.laterFinal = object
		case item.Kind != Head && len(object.Siblings) > 0:
			r.add(item, object)
		}
	}

	r.states = slices.DeleteFunc(r.states, func(s state) bool { return s.MaxTime() <= max(r.more, erasedUpTo) })
	if r.more <= erasedUpTo {
		r.more = 0
	}
	slices.SortFunc(r.states, func(a, b state) int { return vclock.CompareNewest(a.Siblings[0], b.Siblings[0]) })
	r.addImpliedDeletes(at, count)
	return r, nil
}

// add adds an item, or merges it into the state with the same newest version.
func (r *reply) add(item Item, object vclock.Object) {
	until := cmp.Or(item.Until, math.MaxUint64)
	i := slices.IndexFunc(r.states, func(s state) bool { return vclock.CompareNewest(s.Siblings[0], object.Siblings[0]) == 0 })
	if i < 0 {
		r.states = append(r.states, state{Object: object, isFinal: item.Kind == Final, isRestored: item.Restored, lastUntil: until})
		return
	}
	s := &r.states[i]
	if merged := vclock.MergeObjects(s.Object, object); len(merged.Siblings) > 0 {
		s.Object = merged
	}
	s.isFinal = s.isFinal || item.Kind == Final
	s.isRestored = s.isRestored && item.Restored
	s.lastUntil = max(s.lastUntil, until)
}

// addImpliedDeletes completes a history from backups. Those have no tombstones, so if what has replaced a restored
// state is missing, it was a delete, or has expired.
func (r *reply) addImpliedDeletes(at uint64, count int) {
	var completed []state
	var later vclock.Clock // of the newer restored states
	for i, s := range r.states {
		wasReplaced := s.lastUntil > s.MaxTime() && s.lastUntil <= at
		hasSuccessor := i > 0 && r.states[i-1].MaxTime() <= s.lastUntil
		// Without a count, a replica leaves out a successor that a later state includes.
		isIncluded := count == 0 && later.Contains(s.Siblings[0].Dot)
		if s.isRestored && !s.isFinal && wasReplaced && !hasSuccessor && !isIncluded {
			deleted := s
			deleted.Object, _ = s.Put(s.Siblings[0].Dot.Actor, s.Clock, vclock.Sibling{Time: s.lastUntil, Tombstone: true})
			deleted.isFinal = true
			completed = append(completed, deleted)
		}
		completed = append(completed, s)
		if s.isRestored {
			later = later.Join(s.Clock)
		}
	}
	r.states = completed
}
