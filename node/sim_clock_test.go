package node

import (
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/antientropy"
	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage"
)

// wrongClock is an interval during which a node acted on a time that was off by between least and most.
type wrongClock struct {
	from, to    time.Time
	least, most time.Duration
}

// clockLog records when the cluster time was wrong. That takes a small error, or several faults.
type clockLog struct {
	uncompared bool // nodes act on their wall clocks, which tests the defenses behind the cluster time
	hadFault   bool // a wall clock was set

	mu     sync.Mutex
	errors []wrongClock
}

// observe makes a component of a node report the times that it uses.
func (l *clockLog) observe(h *simHost, part any) {
	switch c := part.(type) {
	case *storage.Config:
		c.Now = l.wrap(h, c.Now)
	case *watch.Logs:
		c.Now = l.wrap(h, c.Now)
	case *antientropy.Config:
		c.Now = l.wrap(h, c.Now)
	case *quorum.Config:
		c.Now = l.wrap(h, c.Now)
	}
}

func (l *clockLog) wrap(h *simHost, now func() time.Time) func() time.Time {
	if l.uncompared {
		now = h.clock.now
	}
	return func() time.Time {
		t := now()
		l.record(time.Until(t))
		return t
	}
}

func (l *clockLog) record(offset time.Duration) {
	if offset == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if len(l.errors) == 0 || now.Sub(l.errors[len(l.errors)-1].from) > time.Second {
		l.errors = append(l.errors, wrongClock{from: now})
	}
	last := &l.errors[len(l.errors)-1]
	last.to = now
	last.least = min(last.least, offset)
	last.most = max(last.most, offset)
}

func (s *simulation) adjustClock(h *simHost, change func(c *simClock)) {
	s.clocks.hadFault = true
	change(&h.clock)
}

func (s *simulation) fixClock(h *simHost) {
	h.clock.ahead.Store(0)
	h.clock.since.Store(0)
}

// widenExpiryWindows widens the expiry window of each version in a history to account for wrong
// clocks. Any node's clock may have timestamped a version during its write, and any node's clock
// may consider it expired.
func (s *simulation) widenExpiryWindows(history []check.Op) {
	s.clocks.mu.Lock()
	clocks := slices.Clone(s.clocks.errors)
	s.clocks.mu.Unlock()
	for i := range history {
		o := &history[i]
		if o.Expires == 0 {
			continue
		}
		if s.clocks.hadFault {
			s.countEvent("values beside a wrong clock")
		}
		first, last := o.Expires-o.Skew, o.Expires+o.Skew // if all clocks are correct
		soonest, latest := first, last                    // allowing for the clock that timestamped it
		for _, w := range clocks {
			from, to := s.spanOf(w)
			if to >= o.Invoke && (from <= o.Return || o.Outcome == check.Unknown) {
				soonest = min(soonest, first+int64(w.least))
				latest = max(latest, last+int64(w.most))
			}
		}
		gone, hidden := soonest, latest // allowing for the clocks that read it
		for _, w := range clocks {
			from, to := s.spanOf(w)
			if at := max(from, o.Invoke, soonest-int64(w.most)); at <= to {
				gone = min(gone, at)
			}
			if at := min(to, latest-int64(w.least)); at >= from {
				hidden = max(hidden, at)
			}
		}
		if gone == first && hidden == last {
			continue
		}
		o.Skew = (hidden-gone)/2 + 1
		o.Expires = gone + o.Skew
	}
}

// spanOf returns the interval of a clock error on the history's time axis.
func (s *simulation) spanOf(w wrongClock) (from, to int64) {
	return int64(w.from.Sub(s.loaded)), int64(w.to.Sub(s.loaded))
}
