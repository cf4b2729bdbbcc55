package vclock

// Context is the causal past of a client: the dots that it has seen, and the newest timestamp among
// them, so that a write that replaces them is later than all of them.
//
// A context must fit into a token (MaxToken). If it grows beyond that, because some two hundred
// store incarnations have written the same key, it is reduced to the versions that the client was
// shown, without those that they replaced. This is safe, because a smaller context never replaces
// more. Little is lost, because objects travel whole: a replica that has seen a version has seen
// everything that it replaced.
type Context struct {
	Clock Clock
	Time  uint64
}

// Revision returns the context of a register: a number that grows with each change of it. Its token
// is that number.
func Revision(number uint64) Context {
	return Context{Clock: Clock{vector: []Dot{{Register, 1}}}, Time: number}
}

// IsRevision reports whether the context is that of a register. Its Time is the number.
func (c Context) IsRevision() bool { return c.Clock.Contains(Dot{Register, 1}) }

// Context returns what a reader of the whole object has been shown. It belongs on the write that
// replaces the object.
func (o Object) Context() Context { return o.contextWithin(tokenClock) }

func (o Object) contextWithin(limit int) Context {
	c := Context{Clock: o.Clock, Time: o.MaxTime()}
	if c.Clock.fits(limit) {
		return c
	}
	var shown Clock
	for i := range o.Siblings {
		// newest first; those beyond the limit stay siblings until the next read and write
		next := shown.With(o.Siblings[i].Dot)
		if !next.fits(limit) {
			break
		}
		shown = next
	}
	c.Clock = shown
	return c
}

// With returns the context of a writer: what c covers, and the new version d, stamped time. It
// covers no sibling that the writer was not shown: that would lose other clients' updates.
func (c Context) With(d Dot, time uint64) Context { return c.within(tokenClock, d, time) }

func (c Context) within(limit int, d Dot, time uint64) Context {
	out := Context{Clock: c.Clock.With(d), Time: max(c.Time, time)}
	if !out.Clock.fits(limit) {
		out.Clock = Clock{}.With(d)
	}
	return out
}

// fits reports whether the encoding of c takes at most limit bytes.
func (c Clock) fits(limit int) bool {
	if 18*c.Len()+2*countBytes <= limit {
		return true // the common case: even the longest entries fit
	}
	var space [tokenClock]byte
	return len(AppendClock(space[:0], c)) <= limit
}
