package memnet

import (
	"slices"
	"time"
)

const (
	window      = 256 << 10        // bytes in one direction, in flight or not yet read
	userTimeout = 10 * time.Second // how long sent data may stay unacknowledged
)

// segment is a unit of data in flight: either a number of bytes or an end-of-stream marker.
type segment struct {
	bytes   int
	end     error     // io.EOF or errReset
	arrives time.Time // zero while a cut link or a pause blocks it
}

// send puts a segment in flight.
func (s *Stream) send(g segment) {
	s.host.network.bytes += g.bytes
	s.inFlight = append(s.inFlight, g)
	s.schedule()
	s.updateTimeout(g.end != errReset)
}

// schedule assigns increasing arrival times to the segments in flight, and delivers those that are
// due. Segments on a cut link or from a paused host get no arrival time.
func (s *Stream) schedule() {
	if len(s.inFlight) == 0 {
		return
	}
	n := s.host.network
	from := s.host.name
	to := s.peer.host.name
	var last time.Time
	blocked := n.isCut(from, to)
	for i := range s.inFlight {
		g := &s.inFlight[i]
		blocked = blocked || s.isTooLarge(*g)
		switch {
		case blocked:
			g.arrives = time.Time{}
		case g.arrives.IsZero() && !s.host.paused:
			g.arrives = time.Now().Add(n.delay(from, to))
			if g.arrives.Before(last) {
				g.arrives = last
			}
		}
		last = g.arrives
	}
	s.deliver()
}

// isTooLarge reports whether the link loses a segment, which also blocks those behind it.
func (s *Stream) isTooLarge(g segment) bool {
	return s.host.network.rules[link{s.host.name, s.peer.host.name}].exceedsMTU(g.bytes)
}

// deliver delivers the segments that are due, and sets a timer for the rest.
func (s *Stream) deliver() {
	for len(s.inFlight) > 0 && !s.inFlight[0].arrives.IsZero() {
		g := s.inFlight[0]
		if wait := time.Until(g.arrives); wait > 0 {
			if s.arrival == nil {
				s.arrival = s.after(wait, s.deliver)
			} else {
				s.arrival.Reset(wait)
			}
			return
		}
		s.inFlight = s.inFlight[1:]
		s.peer.arrive(g)
	}
}

// arrive handles a segment that the other end has sent.
func (s *Stream) arrive(g segment) {
	switch {
	case g.end == errReset:
		s.fail(errReset)
	case g.end != nil:
		s.eof = true
	case !s.gone():
		s.ready += g.bytes
	case !s.peer.refused:
		s.peer.refused = true
		s.peer.dropInFlight()
		s.peer.cond.Broadcast()
		s.send(segment{end: errReset})
	}
	s.cond.Broadcast()
}

// updateTimeout starts or stops the timer that breaks this end if its data stays unacknowledged for
// too long, because the link loses it or the peer has lost power. sent is true if this end has just
// sent a segment.
func (s *Stream) updateTimeout(sent bool) {
	n := s.host.network
	from := s.host.name
	to := s.peer.host.name
	blocked := n.isCut(from, to) || n.isCut(to, from) || slices.ContainsFunc(s.inFlight, s.isTooLarge)
	switch {
	case s.err != nil || !blocked:
		if s.timeout != nil {
			s.timeout.Stop()
			s.timeout = nil
		}
	case s.timeout == nil && (sent || s.refused || len(s.inFlight) > 0):
		var t *time.Timer
		t = s.after(userTimeout, func() {
			if s.timeout == t { // not stopped meanwhile
				s.fail(errTimeout)
			}
		})
		s.timeout = t
	}
}

// dropInFlight drops all segments in flight except resets.
func (s *Stream) dropInFlight() {
	s.peer.in.Truncate(s.peer.ready)
	s.inFlight = slices.DeleteFunc(s.inFlight, func(g segment) bool { return g.end != errReset })
}

// discardReceived drops the received bytes, which lets the other end send more.
func (s *Stream) discardReceived() {
	s.in.Next(s.ready)
	s.ready = 0
	s.peer.cond.Broadcast()
}

// gone reports whether this end is closed or broken.
func (s *Stream) gone() bool { return s.closed || s.err != nil }

// forget removes the stream from the network once both ends are closed or broken.
func (s *Stream) forget() {
	if s.gone() && s.peer.gone() {
		delete(s.host.network.streams, s)
		delete(s.host.network.streams, s.peer)
	}
}

// fail breaks this end without notifying the other. Nothing more is sent or received, but data that
// has already arrived can still be read.
func (s *Stream) fail(err error) {
	if s.err == nil {
		s.err = err
		s.dropInFlight()
		s.updateTimeout(false)
		s.forget()
	}
	s.cond.Broadcast()
}

// reset breaks this end and sends a reset to the other.
func (s *Stream) reset(err error) {
	if !s.gone() {
		s.dropInFlight()
		s.send(segment{end: errReset})
		s.fail(err)
	}
}

// crash breaks this end because its host has crashed. If the process closed the stream before it
// was killed, the data in flight is still delivered.
func (s *Stream) crash(silent bool) {
	s.discardReceived()
	if silent {
		s.fail(errDown)
		s.dropInFlight()
	} else {
		s.reset(errDown)
	}
	if !s.closed {
		s.err = errDown
	}
	s.cond.Broadcast()
}
