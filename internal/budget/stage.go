package budget

import (
	"fmt"
	"slices"
	"sync"
)

// Stage is a weighted semaphore, usually of bytes. It admits waiting requests by four rules, in this order:
//
//  1. Small and medium requests may each hold an eighth of the stage, whatever larger ones hold.
//  2. A user other than "" waits while holding more than IsFairShare allows, unless the requests of that
//     user which are at work hold less than a quarter of the stage.
//  3. A request that fits goes on if it holds memory already, or if it is due. Each user and size class gets
//     the same number of bytes: Golestani, "A self-clocked fair queueing scheme for broadband applications" (1994).
//  4. While the requests at work hold less than half, the waiter that holds most may overdraw the stage.
//     So a request of any size can run, and requests that each hold a part cannot deadlock.
//
// A nil Stage is unlimited. It is safe for concurrent use.
type Stage struct {
	meter
	size int64

	mu       sync.Mutex // guards the fields below, and all accounts and requests
	held     [sizeClasses]int64
	accounts map[string]*account // of the users who hold memory or wait for it
	queues   []*flow             // the flows that have waiters
	clock    int64               // virtual time in bytes: the latest finish of a waiter that was served
}

// sizeClass groups requests by the total that they need.
type sizeClass int

const (
	small  sizeClass = iota // up to 1/64 of the stage
	medium                  // up to 1/16
	large
	sizeClasses
)

// account holds the requests of one user.
type account struct {
	user  string
	flows [sizeClasses]flow
}

// flow holds the requests of one user and size class.
type flow struct {
	held    int64
	working int64     // the part of held whose requests do not wait
	start   int64     // virtual time of the first waiter
	waiters []*waiter // those that hold most first, and then the oldest
}

// waiter is a request that waits for more memory.
type waiter struct {
	request *request
	account *account
	class   sizeClass // of the request, once it is served
	bytes   int64
	served  chan struct{} // closed once the request holds the bytes
}

func (w *waiter) flow() *flow { return &w.account.flows[w.class] }

// finish returns the virtual time at which the first waiter of a flow is due.
func (w *waiter) finish() int64 { return w.flow().start + w.bytes }

// NewStage returns a stage of size bytes. name identifies it in errors and metrics.
func NewStage(name string, size int64) *Stage {
	return &Stage{meter: meter{name: name}, size: size, accounts: map[string]*account{}}
}

// Size returns the size of the stage in bytes.
func (s *Stage) Size() int64 { return s.size }

// Used returns how many bytes all requests hold.
func (s *Stage) Used() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used()
}

// Refuse counts a rejection, and returns the reason to give to the client.
func (s *Stage) Refuse() error {
	s.rejections.Add(1)
	return fmt.Errorf("the limit of %s is reached", s.name)
}

// The caller of the remaining methods holds mu.

func (s *Stage) used() int64 { return s.held[small] + s.held[medium] + s.held[large] }

func (s *Stage) classOf(bytes int64) sizeClass {
	switch {
	case bytes <= s.size/64:
		return small
	case bytes <= s.size/16:
		return medium
	}
	return large
}

func (s *Stage) accountOf(user string) *account {
	if s.accounts[user] == nil {
		s.accounts[user] = &account{user: user}
	}
	return s.accounts[user]
}

// totals returns what an account holds, and how much of that is at work in a class or a larger one.
func (a *account) totals(from sizeClass) (held, working int64) {
	for class := range sizeClasses {
		held += a.flows[class].held
		if class >= from {
			working += a.flows[class].working
		}
	}
	return held, working
}

func (a *account) hasWaiters() bool {
	return slices.ContainsFunc(a.flows[:], func(f flow) bool { return len(f.waiters) > 0 })
}

// update changes a request, and keeps all sums right.
func (s *Stage) update(r *request, change func()) {
	a := s.accountOf(r.user)
	count := func(bytes int64) {
		s.held[r.class] += bytes
		a.flows[r.class].held += bytes
		if r.waiters == 0 {
			a.flows[r.class].working += bytes
		}
	}
	count(-r.held)
	change()
	if r.held < 0 {
		panic("budget: a request has released more than it holds")
	}
	count(r.held)

	s.scheduleEviction(r)
	if held, _ := a.totals(small); held == 0 && !a.hasWaiters() {
		delete(s.accounts, r.user)
	}
}

// charge adds bytes to a request without asking. They may be negative.
func (s *Stage) charge(r *request, bytes int64) {
	s.update(r, func() {
		r.held += bytes
		r.class = max(r.class, s.classOf(r.held))
		if r.held == 0 {
			r.class = small
		}
	})
}

// enqueue adds a waiter for more bytes, which serve may admit at once.
func (s *Stage) enqueue(r *request, bytes int64) *waiter {
	class := max(r.class, s.classOf(max(r.held+bytes, r.expected)))
	w := &waiter{request: r, account: s.accountOf(r.user), class: class, bytes: bytes, served: make(chan struct{})}
	f := w.flow()
	if len(f.waiters) == 0 {
		f.start = s.clock
		s.queues = append(s.queues, f)
	}
	position := len(f.waiters)
	for position > 0 && f.waiters[position-1].request.held < r.held {
		position--
	}
	f.waiters = slices.Insert(f.waiters, position, w)
	s.update(r, func() { r.waiters++ })
	return w
}

// dequeue removes a waiter, and reports whether it was still waiting.
func (s *Stage) dequeue(w *waiter) bool {
	f := w.flow()
	position := slices.Index(f.waiters, w)
	if position < 0 {
		return false
	}
	f.waiters = slices.Delete(f.waiters, position, position+1)
	if len(f.waiters) == 0 {
		s.queues = slices.DeleteFunc(s.queues, func(other *flow) bool { return other == f })
	}
	s.update(w.request, func() { w.request.waiters-- })
	return true
}

// serve admits waiters for as long as the rules allow.
func (s *Stage) serve() {
	for w := s.next(); w != nil; w = s.next() {
		w.flow().start = w.finish()
		s.clock = max(s.clock, w.flow().start)
		r := w.request
		s.update(r, func() {
			r.held += w.bytes
			r.class = max(r.class, w.class)
		})
		s.dequeue(w)
		close(w.served)
	}
}

// next returns the waiter to admit now, or nil.
func (s *Stage) next() *waiter {
	var due, holdsMost *waiter
	for _, f := range s.queues {
		w := f.waiters[0]
		if s.fitsClassReserve(w) {
			return w
		}
		if s.exceedsUserShare(w) {
			continue
		}
		if w.request.held > 0 && s.fits(w) {
			return w
		}
		if due == nil || w.finish() < due.finish() {
			due = w
		}
		if holdsMost == nil || w.request.held > holdsMost.request.held {
			holdsMost = w
		}
	}

	switch {
	case due == nil || s.fits(due):
		return due
	case !s.allowsOverdraft():
		return nil // others may fit, but would starve the one that is due
	case holdsMost.request.held > 0:
		return holdsMost
	}
	return due
}

func (s *Stage) fits(w *waiter) bool { return s.used()+w.bytes <= s.size }

// fitsClassReserve is rule 1. Users divide the reserve by IsFairShare.
func (s *Stage) fitsClassReserve(w *waiter) bool {
	bytes := w.bytes
	if w.class != w.request.class {
		bytes += w.request.held
	}
	free := s.size/8 - s.held[w.class]
	if w.class == large || bytes > free {
		return false
	}
	return w.account.user == "" || IsFairShare(w.flow().held, bytes, free)
}

// exceedsUserShare is rule 2. Smaller requests do not count as work, or they could starve a larger one.
func (s *Stage) exceedsUserShare(w *waiter) bool {
	held, working := w.account.totals(w.class)
	return w.account.user != "" && 4*working >= s.size && !IsFairShare(held, w.bytes, s.size-s.used())
}

// allowsOverdraft is rule 4. It leaves out the user who has most at work, whom rule 2 limits, so that no single
// user can stop the others by stalling.
func (s *Stage) allowsOverdraft() bool {
	var total, most int64
	for _, a := range s.accounts {
		_, working := a.totals(small)
		total += working
		if a.user != "" {
			most = max(most, working)
		}
	}
	return 2*(total-most) < s.size
}
