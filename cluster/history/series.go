package history

// point holds the metrics of one interval.
type point struct {
	at uint64 // end of the interval, in Unix seconds
	Reading
}

// series is a ring buffer of points at one resolution. A clock jump loses points, but cannot make
// it grow.
type series struct {
	step   uint64 // seconds
	points []point
}

func newSeries(step, count int) series {
	return series{step: uint64(step), points: make([]point, count)}
}

// add adds the metrics of the second that ended at the given Unix time.
func (s *series) add(at uint64, r *Reading) {
	at = (at + s.step - 1) / s.step * s.step
	if p := &s.points[at/s.step%uint64(len(s.points))]; p.at == at {
		p.addNextInterval(r)
	} else {
		*p = point{at, *r}
	}
}

// dropAfter removes the points that end after the given Unix time. When the clock steps back, new
// samples must not be added to old ones with the same timestamps.
func (s *series) dropAfter(after uint64) {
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
