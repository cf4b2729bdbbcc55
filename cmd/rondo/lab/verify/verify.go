package verify

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// Verifier runs a workload against a cluster and checks the result. One goroutine calls Prepare,
// GenerateLoad and Finish, in this order. Any goroutine may call RecordEvent and History at any time.
type Verifier struct {
	config   Config
	targets  []*target
	main     *bucket // of most workloads
	pools    []*keyPool
	recorder *recorder
	loads    int
	ended    time.Time // of the last load

	prepared bool // the buckets are set up

	phase      atomic.Pointer[phase]
	background sync.WaitGroup
}

// New checks the configuration. It neither connects nor starts anything.
func New(config Config) (*Verifier, error) {
	if err := config.applyDefaultsAndValidate(); err != nil {
		return nil, fmt.Errorf("configure verify: %w", err)
	}
	v := &Verifier{config: config, recorder: newRecorder()}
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
		if own := plans[w].bucket; own.name != "" {
			own.name = config.Bucket + own.name
			in = &own
		}
		v.pools = append(v.pools, newKeyPool(w, in, config.Run, config.Keys))
	}
	v.startPhase(PhaseLoad, 0)
	return v, nil
}

// Close drops the connections. Call it after GenerateLoad and Finish have returned.
func (v *Verifier) Close() {
	for _, t := range v.targets {
		t.client.Close()
	}
}

// RecordEvent adds an event to the log, such as "n2 killed".
func (v *Verifier) RecordEvent(text string) { v.recorder.recordEvent(text) }

// History returns a copy of all operations so far. Those in progress have no outcome yet.
func (v *Verifier) History() []check.Op { return v.recorder.History() }

// Prepare sets up the buckets. Some settings need most members, so call it before injecting faults.
// It fails if a bucket's settings cannot be read or changed, or are not suitable, and may then be
// called again.
func (v *Verifier) Prepare(ctx context.Context) error {
	err := v.openBuckets(ctx)
	v.prepared = err == nil
	return err
}

// GenerateLoad sends requests until ctx ends or the history is full, and waits for the last ones to
// return. It may be called again. It fails unless Prepare has succeeded, and as soon as a request is
// denied for lack of permission.
func (v *Verifier) GenerateLoad(ctx context.Context) error {
	if !v.prepared {
		return errors.New("generate load: Prepare has not succeeded")
	}
	v.loads++
	v.startPhase(PhaseLoad, 0)
	var err error
	v.whileMonitoring(ctx, func() {
		full := make([]bool, v.config.Clients)
		clients, ctx := errgroup.WithContext(ctx)
		for i := range v.config.Clients {
			w := newWorker(v, i)
			clients.Go(func() error {
				err := w.run(ctx)
				full[i] = w.historyFull
				return err
			})
		}
		err = clients.Wait()
		if full[0] {
			v.RecordEvent(fmt.Sprintf("the history is full with %d operations: the load ends", MaxOps))
		}
	})
	v.ended = time.Now()
	return err
}
