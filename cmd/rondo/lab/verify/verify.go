package verify

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// Verifier loads a cluster and judges it. One goroutine calls Prepare, Load and
// Finish in this order. Note and History may be called at any time by any goroutine.
type Verifier struct {
	config  Config
	targets []*target
	main    *bucket // of most workloads
	pools   []*pool
	record  *record
	loads   int
	ended   time.Time // of the last load

	prepared bool // the buckets are set up

	phase      atomic.Pointer[phase]
	background sync.WaitGroup
}

// New checks the configuration. It neither connects nor starts anything.
func New(config Config) (*Verifier, error) {
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("configure verify: %w", err)
	}
	v := &Verifier{config: config, record: newRecord()}
	for i := range config.Nodes {
		t, err := newTarget(&v.config, i)
		if err != nil {
			return nil, fmt.Errorf("configure verify: %w", err)
		}
		v.targets = append(v.targets, t)
	}
	v.main = &bucket{name: config.Bucket}
	for _, w := range config.Workloads {
		in := v.main
		if own := plans[w].in; own.name != "" {
			own.name = config.Bucket + own.name
			in = &own
		}
		v.pools = append(v.pools, newPool(w, in, config.Run, config.Keys))
	}
	v.startPhase(PhaseLoad, 0)
	return v, nil
}

// Close drops the connections. Call it after Load and Finish have returned.
func (v *Verifier) Close() {
	for _, t := range v.targets {
		t.client.Close()
	}
}

// Note adds an event to the log, such as "n2 killed".
func (v *Verifier) Note(text string) { v.record.note(text) }

// History returns a copy of all operations so far. Those in progress have no outcome yet.
func (v *Verifier) History() []check.Op { return v.record.History() }

// Prepare sets up the buckets. Some settings need all members of the ring: call it before anything
// breaks. Otherwise Load does it.
func (v *Verifier) Prepare(ctx context.Context) error {
	if v.prepared {
		return nil
	}
	err := v.openBuckets(ctx)
	v.prepared = err == nil
	return err
}

// Load makes requests until ctx ends or the history is full, and then waits for the last ones to
// return. It may be called again. It fails if no node returns the settings of the bucket, or if
// nothing can be judged under them.
func (v *Verifier) Load(ctx context.Context) error {
	if err := v.Prepare(ctx); err != nil {
		return err
	}
	v.loads++
	v.startPhase(PhaseLoad, 0)
	v.whileMonitoring(ctx, func() {
		full := make([]bool, v.config.Clients)
		var clients sync.WaitGroup
		for i := range v.config.Clients {
			w := newWorker(v, i)
			clients.Go(func() {
				w.run(ctx)
				full[i] = w.full
			})
		}
		clients.Wait()
		if full[0] {
			v.Note(fmt.Sprintf("the history is full with %d operations: the load ends", MaxOps))
		}
	})
	v.ended = time.Now()
	return nil
}
