package replica

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// WriteGate keeps writes that began under an old ring version out of the local store. It tracks the
// floor, which is the oldest ring version still admitted, and the writes in progress. It is safe
// for concurrent use.
//
// It works like epoch-based memory reclamation (Fraser, "Practical lock-freedom", 2004, section
// 5.2.3): a write holds a reference to the cohort that is current when it enters. Raising the floor
// starts a new cohort, and waits until no write holds an older one.
//
// Reads hold no cohort. A read that still runs under a version below the floor began before the
// owners changed, so the owners that it asks have every write acknowledged before it began. Its
// read repairs enter the write gate like any other write. What it finds was in the store before the
// floor rose, because each replica checks the floor again after reading.
type WriteGate struct {
	floor   atomic.Uint64 // never decreases
	current atomic.Pointer[Cohort]

	mu  sync.Mutex
	old []*Cohort // earlier cohorts that may still be held; guarded by mu
}

// NewWriteGate returns a gate that admits all ring versions.
func NewWriteGate() *WriteGate {
	g := &WriteGate{}
	g.current.Store(newCohort())
	return g
}

// Cohort counts the writes that entered a WriteGate during one period.
type Cohort struct {
	refs    atomic.Int64 // writes in progress, plus one while the cohort is current
	once    sync.Once
	drained chan struct{} // closed when refs reaches zero
}

func newCohort() *Cohort {
	c := &Cohort{drained: make(chan struct{})}
	c.refs.Store(1)
	return c
}

// Leave releases the reference that WriteGate.Enter returned. It does not block or allocate.
func (c *Cohort) Leave() {
	if c.refs.Add(-1) == 0 {
		c.once.Do(func() { close(c.drained) })
	}
}

func (c *Cohort) isDrained() bool {
	select {
	case <-c.drained:
		return true
	default:
		return false
	}
}

// isBelowFloor reports whether a ring version is too old for a floor.
func isBelowFloor(version, floor uint64) bool {
	return version < floor
}

// Floor returns the oldest ring version that the write gate admits.
func (g *WriteGate) Floor() uint64 { return g.floor.Load() }

// OldCohortCount returns the number of earlier cohorts that are not yet known to have drained.
func (g *WriteGate) OldCohortCount() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.old)
}

// Enter admits a write that began under a ring version, and returns a cohort on which the caller
// must call Leave. It returns nil if the version is below the floor. It does not block or allocate.
func (g *WriteGate) Enter(version uint64) *Cohort {
	for {
		cohort := g.current.Load()
		cohort.refs.Add(1)
		if g.current.Load() != cohort {
			cohort.Leave()
			continue
		}
		// The cohort is still current, so the goroutine that ends it will see this reference. The floor
		// is raised before a cohort starts, so a write that holds the new cohort sees the new floor.
		if isBelowFloor(version, g.floor.Load()) {
			cohort.Leave()
			return nil
		}
		return cohort
	}
}

// RaiseFloor raises the floor to version, if it is lower, and waits until every write admitted before
// that has left. It fails only if ctx ends.
func (g *WriteGate) RaiseFloor(ctx context.Context, version uint64) error {
	g.mu.Lock()
	if version > g.floor.Load() {
		g.floor.Store(version)
		g.startCohort()
	}
	g.mu.Unlock()
	return g.awaitOldCohorts(ctx)
}

// Drain waits until every write admitted before the call has left. It fails only if ctx ends.
func (g *WriteGate) Drain(ctx context.Context) error {
	g.mu.Lock()
	g.startCohort()
	g.mu.Unlock()
	return g.awaitOldCohorts(ctx)
}

// startCohort replaces the current cohort. The caller holds mu.
func (g *WriteGate) startCohort() {
	previous := g.current.Swap(newCohort())
	previous.Leave()
	g.old = append(g.old, previous)
}

// awaitOldCohorts waits for all old cohorts, including those for which an earlier call stopped
// waiting.
func (g *WriteGate) awaitOldCohorts(ctx context.Context) error {
	g.mu.Lock()
	waiting := slices.Clone(g.old)
	g.mu.Unlock()

	for _, cohort := range waiting {
		select {
		case <-cohort.drained:
		case <-ctx.Done():
			return fmt.Errorf("wait for writes in progress: %w", ctx.Err())
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.old = slices.DeleteFunc(g.old, (*Cohort).isDrained)
	return nil
}
