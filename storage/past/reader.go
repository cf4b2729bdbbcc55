package past

import (
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Reader finds the past states of one key.
type Reader struct {
	// Fetch reads the key from a quorum, in a view with the given At and Count. Its errors are returned unchanged.
	Fetch func(at uint64, count int) (vclock.Object, error)

	// Since is the beginning of the window for which the history is complete.
	Since uint64

	// IsRegister is set in a linearizable bucket. Revision must then be the result of a linearizable read that
	// precedes the first Fetch, or 0 if that has found nothing.
	IsRegister bool
	Revision   uint64
}

// CountForState returns the count with which StateAt calls Fetch first.
func (r *Reader) CountForState() int {
	if r.IsRegister {
		return 1
	}
	return 0
}

// StateAt returns the merge of all writes with timestamps up to at, which must not precede Since.
func (r *Reader) StateAt(at uint64) (merged vclock.Object, err error) {
	if r.IsRegister {
		states, _, err := r.Page(at, r.CountForState())
		if len(states) == 0 {
			return vclock.Object{}, err
		}
		return states[0], err
	}

	reply, err := r.fetch(at, r.CountForState())
	if err != nil {
		return vclock.Object{}, err
	}
	for _, s := range reply.states {
		isFirst := merged.Empty()
		// The clocks of later states do not cover those from before a garbage collection or a restore.
		if !isFirst && (s.isFinal || s.isRestored != reply.states[0].isRestored) {
			break
		}
		// What has replaced an obsolete state may be gone already.
		if s.lastUntil >= r.Since {
			merged = vclock.MergeObjects(merged, s.Object)
		}
		if s.isFinal {
			break
		}
	}
	return merged, nil
}

// Page returns the states up to a time, newest first: about count of them, and at least one if there is any.
// The last of all is the one that was current at Since. next is the time for the following page, or 0.
func (r *Reader) Page(at uint64, count int) (states []vclock.Object, next uint64, err error) {
	first, err := r.fetch(at, count)
	if err != nil {
		return nil, 0, err
	}
	witness, err := r.findWitness(first, at)
	if err != nil {
		return nil, 0, err
	}
	return r.walk(first, count, witness)
}

func (r *Reader) fetch(at uint64, count int) (reply, error) {
	merged, err := r.Fetch(at, count)
	if err != nil {
		return reply{}, err
	}
	return parseReply(merged, at, count)
}

// findWitness returns a version of a register that tells which of the states up to at were chosen. A replica
// cannot tell that: it also records proposals that a later leader has abandoned.
func (r *Reader) findWitness(first reply, at uint64) (vclock.Object, error) {
	witness := first.laterFinal
	if witness.Empty() && r.Revision != 0 {
		witness = first.head
	}

	// A version remembers only a few ballots, so go back through the oldest change that it knows.
	for horizon := register.Horizon(witness); horizon > at; horizon = register.Horizon(witness) {
		reply, err := r.fetch(horizon, 1)
		if err != nil {
			return vclock.Object{}, err
		}
		older, _, err := r.walk(reply, 1, witness)
		if err != nil || len(older) == 0 || register.Horizon(older[0]) >= horizon {
			return witness, err
		}
		witness = older[0]
	}
	return witness, nil
}

// walk is Page, beginning with a reply that has been fetched.
func (r *Reader) walk(reply reply, count int, witness vclock.Object) (states []vclock.Object, next uint64, err error) {
	for {
		for _, s := range reply.states {
			if r.IsRegister && !r.wasChosen(s, witness) {
				continue
			}
			if s.lastUntil < r.Since {
				return states, 0, nil
			}
			if len(states) >= count && s.MaxTime() < states[len(states)-1].MaxTime() {
				return states, s.MaxTime(), nil
			}
			states = append(states, s.Object)
			if s.MaxTime() <= r.Since {
				return states, 0, nil
			}
			if !s.isRestored {
				witness = s.Object
			}
		}
		if len(states) > 0 || reply.more == 0 {
			return states, reply.more, nil
		}
		if reply, err = r.fetch(reply.more, count); err != nil {
			return nil, 0, err
		}
	}
}

// wasChosen reports whether a state of a register has taken effect.
func (r *Reader) wasChosen(s state, witness vclock.Object) bool {
	if s.isFinal || s.isRestored {
		return true
	}
	isInProgress := r.Revision != 0 && s.MaxTime() > r.Revision
	return !isInProgress && register.MayDescendFrom(witness, s.Object)
}
