package check

import (
	"fmt"
	"slices"
)

// checkReceipt compares a successful operation's receipt with the requested level.
func (h *keyHistory) checkReceipt(op int) {
	o := h.ops[op]
	if o.Want > 0 || o.WantDurable > 0 {
		h.report.Receipts++
	}
	switch {
	case o.Acked < o.Want:
		h.addViolation(Receipt, fmt.Sprintf("it succeeded with %d of the %d replicas that it asked for", o.Acked, o.Want), op)
	case o.Durable < o.WantDurable:
		h.addViolation(Receipt, fmt.Sprintf("it succeeded with %d of the %d durable acknowledgements that it asked for", o.Durable, o.WantDurable), op)
	case o.Fallbacks > 0 && !o.Sloppy:
		h.addViolation(Receipt, fmt.Sprintf("%d fallback replicas took part, and it did not allow any", o.Fallbacks), op)
	}
}

// checkExpiry finds versions in a read that had certainly expired when the read began.
func (h *keyHistory) checkExpiry(op int) {
	o := h.ops[op]
	for _, v := range o.Values {
		if n, sent := h.byValue[v]; sent && h.ops[h.writes[n]].isCertainlyExpiredAt(o.Invoke) {
			h.addViolation(Expired, fmt.Sprintf("%s is returned, but had expired before the read began", h.writeName(n)), op, h.writes[n])
			return // one proof is enough
		}
	}
}

// checkQuorum checks that a strict read includes what had been acknowledged, and what strict reads
// had included, when it began.
func (h *keyHistory) checkQuorum(op int, at readRequirements) {
	most := h.covers[op].upper
	if n, missing := at.written.firstNotIn(most); missing {
		h.addViolation(Quorum, fmt.Sprintf("the read does not include %s, acknowledged before it began", h.writeName(n)), op, h.writes[n])
		return
	}
	for _, v := range h.ops[op].Values {
		// A read does not list the deletes that it has seen, so only a deleted version in its
		// response proves that it missed one.
		if n, sent := h.byValue[v]; sent && at.erased.has(n) {
			h.checkNotReplaced(op, n)
			return
		}
	}
	if n, missing := at.included.firstNotIn(most); missing && !h.ops[op].Minority {
		earlier := h.firstOpCovering(n, func(i int) bool {
			o := h.ops[i]
			isMajorityRead := o.Kind == Read && o.Strict && !o.Minority
			return isMajorityRead && o.Return <= h.ops[op].Invoke && scopesOverlap(o.Scope, h.ops[op].Scope)
		})
		h.addViolation(Backwards, fmt.Sprintf("the read does not include %s, as a read before it did", h.writeName(n)), append(earlier, op, h.writes[n])...)
	}
}

// replaces reports whether the acknowledged write by has permanently replaced write n.
func (h *keyHistory) replaces(by, n int) bool {
	return h.replacedBy[by].lower.has(n) || h.blindReplaced[by].has(n)
}

// checkNotReplaced looks for a write that was acknowledged before a read began and that replaced write
// n, although the read returns n.
func (h *keyHistory) checkNotReplaced(op, n int) {
	for by, i := range h.writes {
		o := h.ops[i]
		if o.Outcome != OK || o.Return > h.ops[op].Invoke || !h.replaces(by, n) {
			continue
		}
		rule := Stale
		if o.Kind == Delete {
			rule = Zombie
		}
		what := "is returned"
		if h.ops[op].Final {
			what = "is a final version"
		}
		h.addViolation(rule, fmt.Sprintf("%s %s, and the acknowledged %s replaced it", h.writeName(n), what, h.writeName(by)), op, h.writes[n], i)
		return
	}
}

// checkContext checks that a read is as new as its context. source is the operation that returned
// the context, or noOp.
func (h *keyHistory) checkContext(op, source int) {
	if !h.ops[op].sendsToken() {
		return
	}
	if source == noOp {
		h.addViolation(Malformed, "it sent a context that no response had returned", op)
		return
	}
	h.checkIncludesSeen(op, h.covers[source].lower, func(n int) Violation {
		return h.newViolation(Session, fmt.Sprintf("the read does not include %s, which its context covers", h.writeName(n)), source, op, h.writes[n])
	})
}

// checkSession checks that a read includes everything that its session has read and written.
func (h *keyHistory) checkSession(op int, past writeSet) {
	name := h.ops[op].Session
	h.checkIncludesSeen(op, past, func(n int) Violation {
		earlier := h.firstOpCovering(n, func(i int) bool { return h.ops[i].Session == name && i != op })
		return h.newViolation(Session, fmt.Sprintf("session %s has known %s before, and this read does not include it", name, h.writeName(n)), append(earlier, op, h.writes[n])...)
	})
}

// checkIncludesSeen checks that a read includes the writes that its client has seen, unless they may be lost.
func (h *keyHistory) checkIncludesSeen(op int, seen writeSet, describe func(n int) Violation) {
	missing := seen.clone()
	missing.subtract(h.covers[op].upper)
	for n := range missing.all() {
		if !h.mayBeLostFor(op, n) {
			h.report.Violations = append(h.report.Violations, describe(n))
			return
		}
		h.report.PossibleLosses = append(h.report.PossibleLosses, describe(n))
	}
}

// mayBeLostFor reports whether the version of write n may have been lost with all its replicas before a
// read. The history must show neither that a quorum has stored it, nor that it has outlasted the read.
func (h *keyHistory) mayBeLostFor(op, n int) bool {
	write := h.ops[h.writes[n]]
	if write.Kind != Put || write.Outcome != Unknown {
		return false
	}
	return !slices.ContainsFunc(h.ops, func(o Op) bool {
		isMajorityRead := o.Kind == Read && o.Strict && !o.Minority // which repairs what it returns
		isLater := o.Invoke >= h.ops[op].Return
		return (isMajorityRead || isLater) && slices.Contains(o.Values, write.Value)
	})
}

// firstOpCovering returns the first operation that satisfies from and whose response covers write n.
func (h *keyHistory) firstOpCovering(n int, from func(i int) bool) []int {
	for i := range h.ops {
		if from(i) && h.covers[i].lower.has(n) {
			return []int{i}
		}
	}
	return nil
}

// checkFinalReads compares the final reads with all acknowledged writes: the reads must agree, must not
// return a replaced version, and anything they omit must have been replaced.
func (h *keyHistory) checkFinalReads() {
	if len(h.finals) == 0 {
		return
	}
	h.report.Finals++
	slices.Sort(h.finals) // the first read that began comes first
	one := h.finals[0]
	for _, other := range h.finals[1:] {
		if !h.sameVersions(other, one) {
			h.addViolation(Diverged, "two final reads show different versions", one, other)
		}
	}
	h.checkDigests()
	for _, f := range h.finals {
		h.checkFinalVersions(f)
	}
	var covered writeSet
	for _, f := range h.finals {
		covered.union(h.covers[f].upper)
	}
	for n, i := range h.writes {
		o := h.ops[i]
		if o.Kind == Put && o.Outcome == OK && !covered.has(n) && o.Return <= h.ops[one].Invoke {
			h.addViolation(Lost,
				fmt.Sprintf("%s was acknowledged; it is not among the final versions, and nothing replaced it", h.writeName(n)), i, one)
		}
	}
}

// checkDigests compares what single replicas hold at the end, if the versions that they return are
// the same.
func (h *keyHistory) checkDigests() {
	first := noOp
	for _, f := range h.finals {
		switch o := h.ops[f]; {
		case o.Digest == "":
			continue
		case first == noOp:
			first = f
		case o.Digest != h.ops[first].Digest && h.sameVersions(f, first):
			h.addViolation(Diverged, "two replicas show the same versions and hold different objects", first, f)
		}
		h.report.Digests++
	}
}

// sameVersions reports whether two reads return the same versions, except for those that may have
// expired in between.
func (h *keyHistory) sameVersions(a, b int) bool {
	by := max(h.ops[a].Return, h.ops[b].Return)
	shown := func(o Op) []string {
		return slices.Sorted(func(yield func(string) bool) {
			for _, v := range o.Values {
				if n, sent := h.byValue[v]; sent && h.ops[h.writes[n]].Expires != 0 &&
					h.ops[h.writes[n]].earliestExpiry() <= by {
					continue
				}
				if !yield(v) {
					return
				}
			}
		})
	}
	return slices.Equal(shown(h.ops[a]), shown(h.ops[b]))
}

// checkFinalVersions finds versions in a final read that an acknowledged write has replaced.
func (h *keyHistory) checkFinalVersions(f int) {
	for _, v := range h.ops[f].Values {
		if n, sent := h.byValue[v]; sent { // otherwise it is a phantom, which is already reported
			h.checkNotReplaced(f, n)
		}
	}
}

// checkElements compares the set elements that a read returns with the adds that had been
// acknowledged when it began, and when it ended.
func (h *keyHistory) checkElements(op int, at readRequirements, p *replayState) {
	o := h.ops[op]
	var shown writeSet
	for _, e := range o.Elements {
		n, sent := h.byElement[e]
		switch {
		case !sent:
			h.addViolation(Phantom, fmt.Sprintf("element %q was never added", e), op)
			continue
		case n >= p.invoked:
			h.addViolation(Phantom, fmt.Sprintf("element %q is returned before it was added", e), op, h.writes[n])
		case h.ops[h.writes[n]].Outcome == Fail:
			h.addViolation(Rejected, fmt.Sprintf("element %q is returned, but its add was reported as not applied", e), op, h.writes[n])
		}
		shown.add(n)
	}
	if len(h.byElement) == 0 {
		return
	}
	due := p.acknowledged.clone() // those that the returned versions cover
	due.intersect(h.covers[op].lower)
	if o.Strict {
		due.union(at.written)
	}
	if o.Final {
		due.union(at.acknowledged)
	}
	due.subtract(p.dropped)
	due.subtract(shown)
	due.subtract(h.lostElements) // one proof is enough
	for n := range due.all() {
		add := h.ops[h.writes[n]]
		if add.Element == "" {
			continue
		}
		h.lostElements.add(n)
		h.addViolation(LostElement, fmt.Sprintf("element %q was acknowledged, and this read does not show it", add.Element), op, h.writes[n])
	}
}

// mayDropElements reports whether a write may permanently remove elements, because it does not
// contain those of the versions that it replaces.
func (o Op) mayDropElements() bool {
	return o.isWrite() && o.Outcome != Fail &&
		(o.Kind == Delete || o.ContextIn == "" || o.Element == "")
}
