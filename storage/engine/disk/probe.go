package disk

import (
	"fmt"
	"time"
)

// probeState describes the probes since the last one that has succeeded. It is immutable.
type probeState struct {
	since time.Time // when the first of them began
	err   error     // of the last one that has ended; nil while the first is running
}

// Probe writes and syncs a file that holds no data. It takes no lock that requests need, and its result
// affects only CheckProbes and ProbeDelay. Calls must not overlap.
func (d *Disk) Probe() {
	files, ok := d.Storage.(interface{ Probe() error })
	if !ok {
		return // in-memory storage has no device
	}
	start := time.Now()
	d.probes.CompareAndSwap(nil, &probeState{since: start})
	err := files.Probe()
	d.otherSyncs.observe(time.Since(start)) // one slow probe must not make an idle node look slow
	if err != nil {
		d.probes.Store(&probeState{since: d.probes.Load().since, err: err})
		return
	}
	d.probes.Store(nil)
}

// ProbeDelay returns for how long probes have been hanging or failing.
func (d *Disk) ProbeDelay() time.Duration {
	state := d.probes.Load()
	if state == nil {
		return 0
	}
	return time.Since(state.since)
}

// CheckProbes returns an error if probes have been hanging or failing for stallLimit. It wraps
// ErrWritesStalled or ErrProbeFailed.
func (d *Disk) CheckProbes() error {
	state := d.probes.Load()
	if state == nil || time.Since(state.since) < stallLimit {
		return nil
	}
	if state.err != nil {
		return fmt.Errorf("%w: %w", ErrProbeFailed, state.err)
	}
	return fmt.Errorf("%w: a test write has been running for %v", ErrWritesStalled, time.Since(state.since).Round(100*time.Millisecond))
}
