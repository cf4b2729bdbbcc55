package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// Limits of Finish.
const (
	parallelKeys        = 8  // keys at a time
	parallelDistantKeys = 32 // the same with regions, where reads mostly wait
	// between two rounds over the keys whose replicas do not agree yet
	roundPause = 100 * time.Millisecond
	// finalTries is the minimum number of attempts for a final read. The cluster has recovered by
	// then, but may still be busy.
	finalTries = 3
)

// Finish must be called when the faults have ended. It waits up to ConvergenceTimeout for the
// replicas of every key to converge, and lets abandoned requests time out. Then it reads every key
// through every ready node and from each replica, and checks the history. If ctx ends early, it
// checks what it has. It fails if GenerateLoad was never called.
func (v *Verifier) Finish(ctx context.Context) (*Result, error) {
	if v.loads == 0 {
		return nil, errors.New("finish: nothing was loaded")
	}
	r := &Result{Strict: newQuorumSizes(v.config.Options, v.main.settings, 0).quorumsOverlap()}
	v.whileMonitoring(ctx, func() {
		began := time.Now()
		deadline := began.Add(v.config.ConvergenceTimeout)
		limited, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		var keys []*key
		for _, p := range v.pools {
			keys = append(keys, p.allPickedKeys()...)
		}
		left := v.awaitConvergence(limited, keys)
		r.ConvergedIn = time.Since(began)
		v.startPhase(PhaseQuiet, 0)
		requestsExpired := sleep(ctx, time.Until(v.ended.Add(v.config.Timeout+v.config.Timeout/2)))
		if requestsExpired && len(left) == 0 {
			left = v.awaitConvergence(limited, keys) // late requests may have made them differ again
		}
		r.Converged = len(left) == 0
		var readable []*key
		for _, k := range keys {
			why := left[k]
			if why != nil {
				r.Unconverged = append(r.Unconverged, k.name)
			}
			if why == nil || errors.Is(why, errDiverged) {
				readable = append(readable, k)
			} else { // there is no guarantee for single replicas before they have converged
				r.NotRead = append(r.NotRead, k.name)
			}
		}
		r.NotRead = append(r.NotRead, v.runFinalReads(ctx, deadline, readable)...)
		v.startPhase(PhaseCheck, 0)
		r.History = v.recorder.History()
		if v.config.Regions != nil {
			r.Strict = hasOverlappingQuorums(r.History)
		}
		r.Summary, r.Report = check.Summarize(r.History)
	})
	r.Events = v.recorder.allEvents()
	r.collectProblems(ctx.Err() != nil)
	return r, nil
}

// awaitConvergence compares the replicas of the keys until they agree or ctx ends. It returns the
// keys that have not converged, with the reasons.
func (v *Verifier) awaitConvergence(ctx context.Context, keys []*key) map[*key]error {
	v.startPhase(PhaseConverge, len(keys))
	for {
		found := make([]error, len(keys))
		for i := range found {
			found[i] = errNotCompared
		}
		v.forEachParallel(ctx, len(keys), func(i int) {
			found[i] = v.compareReplicas(ctx, i, keys[i])
			if found[i] == nil {
				v.phase.Load().done.Add(1)
			}
		})
		left := map[*key]error{}
		for i, k := range keys {
			if found[i] != nil {
				left[k] = found[i]
			}
		}
		keys = slices.DeleteFunc(slices.Clone(keys), func(k *key) bool { return left[k] == nil })
		if len(keys) == 0 || !sleep(ctx, roundPause) {
			return left
		}
	}
}

// forEachParallel calls work for 0 to n-1, a few at a time, until ctx ends.
func (v *Verifier) forEachParallel(ctx context.Context, n int, work func(i int)) {
	parallel := parallelKeys
	if v.config.multiRegion {
		parallel = parallelDistantKeys
	}
	var group errgroup.Group
	group.SetLimit(parallel)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		group.Go(func() error {
			work(i)
			return nil
		})
	}
	_ = group.Wait() // no task returns an error
}

var (
	errNotCompared = errors.New("there was no time to compare the replicas")
	errDiverged    = errors.New("the replicas differ")
)

// compareReplicas compares the replicas of a key, through a ready node if there is one. Unless
// NoReadRepair is set, it first triggers read repair with a read at r=all.
func (v *Verifier) compareReplicas(ctx context.Context, i int, k *key) error {
	t := v.targets[i%len(v.targets)]
	for j := 0; j < len(v.targets) && !t.currentState().Ready; j++ {
		t = v.targets[(i+j)%len(v.targets)]
	}
	ctx, cancel := context.WithTimeout(ctx, v.config.Timeout+v.config.Timeout/4)
	defer cancel()
	if !v.config.NoReadRepair {
		if _, err := t.send(ctx, new(k.readRequest()), k.readAllOptions()); err != nil {
			return err
		}
	}
	_, err := v.fetchReplicaStates(ctx, t, k)
	return err
}

// fetchReplicaStates returns what the owners of a key hold. It fails unless all of them respond. If
// they differ, it also returns errDiverged.
func (v *Verifier) fetchReplicaStates(ctx context.Context, t *target, k *key) ([]api.ReplicaState, error) {
	e, err := admin.Explain(ctx, t.client, k.bucket.name, k.name)
	if err != nil {
		return nil, err
	}
	owners := slices.DeleteFunc(e.Replicas, func(r api.ReplicaState) bool {
		return r.Role != "owner" && r.Role != ""
	})
	if len(owners) == 0 {
		return nil, fmt.Errorf("explain %q: no replica", k.name)
	}
	for i, r := range owners {
		if r.Error != "" {
			return nil, fmt.Errorf("explain %q: replica %s: %s", k.name, r.Node, r.Error)
		}
		if !r.Found {
			owners[i].Digest = "nothing"
		}
		if owners[i].Digest != owners[0].Digest {
			err = errDiverged
		}
	}
	return owners, err
}

// runFinalReads reads every key through every ready node, and from each replica alone. It returns the
// keys for which one of these reads did not succeed in time.
func (v *Verifier) runFinalReads(ctx context.Context, deadline time.Time, keys []*key) (failed []string) {
	v.startPhase(PhaseFinal, len(keys))
	ready := slices.DeleteFunc(slices.Clone(v.targets), func(t *target) bool {
		return !t.currentState().Ready
	})
	read := make([]bool, len(keys))
	v.forEachParallel(ctx, len(keys), func(i int) {
		read[i] = len(ready) > 0 && v.runFinalReadsOf(ctx, deadline, ready, i, keys[i])
		v.phase.Load().done.Add(1)
	})
	for i, k := range keys {
		if !read[i] {
			failed = append(failed, k.name)
		}
	}
	return failed
}

// runFinalReadsOf makes the final reads of key number i, and reports whether all succeeded. Each key of a
// key set has the whole set read through another node.
func (v *Verifier) runFinalReadsOf(ctx context.Context, deadline time.Time, ready []*target, i int, k *key) bool {
	one := ready[i%len(ready)]
	if k.keySet != nil {
		return v.retry(ctx, deadline, func(ctx context.Context) error { return v.finalTxnRead(ctx, one, k.keySet) })
	}
	count := 0
	for _, t := range ready {
		if v.retry(ctx, deadline, func(ctx context.Context) error { return v.finalRead(ctx, t, k) }) {
			count++
		}
	}
	// Replicas may differ unless a read at r=all has repaired them.
	replicasRead := count > 0 && v.retry(ctx, deadline, func(ctx context.Context) error {
		return v.recordFinalReplicaStates(ctx, deadline, one, k)
	})
	return replicasRead && count == len(ready)
}

// retry repeats work, each time with its own limit, until it succeeds or the time is up. It reports
// whether it succeeded.
func (v *Verifier) retry(ctx context.Context, deadline time.Time, work func(context.Context) error) bool {
	for i := 0; i < finalTries || time.Now().Before(deadline); i++ {
		limited, cancel := context.WithTimeout(ctx, v.config.Timeout+v.config.Timeout/4)
		err := work(limited)
		cancel()
		if err == nil || !sleep(ctx, roundPause) {
			return err == nil
		}
	}
	return false
}

// readAllOptions returns the options for a read from all replicas. A linearizable key is read from
// a majority.
func (k *key) readAllOptions() client.Options {
	if k.bucket.isLinearizable {
		return client.Options{}
	}
	return client.Options{R: "all"}
}

// finalRead reads a key from all its replicas, through one node.
func (v *Verifier) finalRead(ctx context.Context, t *target, k *key) error {
	r := k.readRequest()
	op := r.Op
	op.Client = "final-" + t.name
	op.Node = t.name
	op.Final = true
	op.Outcome = check.OK
	op.Invoke = v.recorder.Now()
	o := k.readAllOptions()
	got, err := t.send(ctx, &r, o)
	if err != nil {
		return err
	}
	receipt := &got.Receipt
	settings := &k.bucket.settings
	op.Return = v.recorder.Now()
	op.ContextOut = recordedContext(got.Context)
	op.Want = newQuorumSizes(o, *settings, receipt.N).reads
	op.Acked = receipt.Replied
	op.Sloppy = settings.Sloppy
	op.Fallbacks = receipt.Fallbacks
	op.Strict = receipt.Fallbacks == 0
	op.Values, op.Elements = k.versionNames(got.Values)
	v.recorder.addCompletedOp(op)
	return nil
}

// recordFinalReplicaStates records the state of each replica of a key. Until the deadline, it fails
// if they differ, because replicas collect tombstones at slightly different times.
func (v *Verifier) recordFinalReplicaStates(ctx context.Context, deadline time.Time, t *target, k *key) error {
	began := v.recorder.Now()
	replicas, err := v.fetchReplicaStates(ctx, t, k)
	if err != nil && (!errors.Is(err, errDiverged) || time.Now().Before(deadline)) {
		return err
	}
	for i := range replicas { // explain also returns expired versions
		replicas[i].Values, err = v.unexpiredVersions(replicas[i].Values)
		if err != nil {
			return err
		}
	}
	for _, r := range replicas {
		op := k.readRequest().Op
		op.Client = "replica-" + r.Node
		op.Node = r.Node
		op.Final = true
		op.Outcome = check.OK
		op.Invoke = began
		op.Return = v.recorder.Now()
		op.Digest = r.Digest
		op.Values, op.Elements = k.versionNames(r.Values)
		v.recorder.addCompletedOp(op)
	}
	return nil
}

// unexpiredVersions returns the versions that have not expired. It fails if one is about to expire,
// because then the result depends on the clock.
func (v *Verifier) unexpiredVersions(values []api.Value) (out []api.Value, err error) {
	for _, value := range values {
		left := time.Until(value.Expires)
		switch {
		case value.Expires.IsZero(), left > v.config.Skew:
			out = append(out, value)
		case left >= -v.config.Skew:
			return nil, fmt.Errorf("version %s is just expiring", value.Version)
		}
	}
	return out, nil
}
