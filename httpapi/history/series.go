package history

// point is what a node did in the step that ended at a time.
type point struct {
	at uint64 // seconds since 1970
	Reading
}

// series keeps the last points of one step. A clock that jumps costs points, and never memory.
type series struct {
	step   uint64 // seconds
	points []point
}

func newSeries(step, count int) series {
	return series{step: uint64(step), points: make([]point, count)}
}

// add adds what was done in the second that ended at a time.
func (s *series) add(at uint64, r *Reading) {
	at = (at + s.step - 1) / s.step * s.step
	if p := &s.points[at/s.step%uint64(len(s.points))]; p.at == at {
		p.addNext(r)
	} else {
		*p = point{at, *r}
	}
}

// forget removes the points that end after a time. It is for clocks that were set back: what comes
// next must not be added to what was done when they showed the same time before.
func (s *series) forget(after uint64) {
	after = (after + s.step - 1) / s.step * s.step
	for i := range s.points {
		if s.points[i].at > after {
			s.points[i] = point{}
		}
	}
}

// last returns the last count points that ended at now or before, the oldest first.
func (s *series) last(now uint64, count int) (out []point) {
	newest := now / s.step
	for i := newest + 1 - min(newest+1, uint64(min(count, len(s.points)))); i <= newest; i++ {
		if p := &s.points[i%uint64(len(s.points))]; p.at == i*s.step && p.at > 0 {
			out = append(out, *p)
		}
	}
	return out
}
