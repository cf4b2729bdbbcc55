package node

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
)

// modelKeepsChanges reports whether the buckets of a seed have keep_changes. Of every 40 seeds, some do
// with each fault and each layout of regions. The others test the watch without the setting.
func modelKeepsChanges(seed uint64) bool {
	return slices.Contains([]uint64{5, 8, 10, 11, 14, 17, 20, 21, 23, 26, 31, 33, 36}, seed%40)
}

// modelMirror is a consumer of the change feed that resumes through a random node each time.
type modelMirror struct {
	*mirror
	model   *modelBucket
	random  *rand.Rand      // its own, so that it does not affect the requests of a seed
	sleeps  bool            // it reads only to be compared
	pending api.ResetReason // the reset that it must have got by the next comparison, or ""
}

// startMirrors starts a poller of the whole bucket, and a sleeper with a random prefix.
func (r *modelRun) startMirrors(bucket *modelBucket) {
	if !bucket.keepsChanges {
		return
	}
	random := rand.New(rand.NewPCG(r.seed, uint64(2+len(r.mirrors))))
	poller := &mirror{name: "poller", http: apiOf(r.t, r.s).http, bucket: string(bucket.kind), level: bucket.level}
	sleeper := poller.fork("sleeper")
	sleeper.prefix = pick(random, modelPrefixes...)
	for _, consumer := range []*mirror{poller, sleeper} {
		m := &modelMirror{mirror: consumer, model: bucket, random: random, sleeps: consumer == sleeper}
		r.resumeMirror(m)
		r.mirrors = append(r.mirrors, m)
	}
}

func (r *modelRun) resumeMirror(m *modelMirror) {
	nodes := slices.DeleteFunc(r.s.up(), func(h *simHost) bool { return !slices.Contains(r.through, h) })
	if err := m.catchUp(func() *simHost { return pick(m.random, nodes...) }); err != nil {
		r.failf("%v", err)
	}
}

// pollMirrors sometimes advances the token of a bucket's poller, while replicas may still differ.
func (r *modelRun) pollMirrors(bucket *modelBucket) {
	for _, m := range r.mirrors {
		if m.model == bucket && !m.sleeps && m.random.IntN(3) == 0 {
			r.resumeMirror(m)
		}
	}
}

// expectMirrorReset requires one reset of each consumer of the buckets.
func (r *modelRun) expectMirrorReset(reason api.ResetReason, buckets ...*modelBucket) {
	for _, m := range r.mirrors {
		if slices.Contains(buckets, m.model) {
			m.pending = reason
		}
	}
}

// checkMirrors resumes all consumers, and compares their copies and their resets with the model.
func (r *modelRun) checkMirrors() {
	if len(r.mirrors) == 0 {
		return
	}
	time.Sleep(time.Second + r.skew.Abs()) // a transaction releases its keys after the response
	for _, m := range r.mirrors {
		r.avoidExpiry(m.model, modelMargin)
		r.resumeMirror(m)
		r.notef("the %v is compared", m)
		want := m.model.list(m.prefix, time.Now())
		if got := slices.Sorted(maps.Keys(m.keys)); !slices.Equal(got, want) {
			r.failf("the %v has %q, want %q", m, got, want)
		}
		for key, values := range m.keys {
			r.checkValues(m.model, key, values)
		}

		var reasons []string
		for _, reset := range m.resets {
			reasons = append(reasons, cmp.Or(string(reset.reason), "no reason"))
		}
		if got := strings.Join(reasons, ", "); got != string(m.pending) {
			r.failf("the resets of the %v are %q, want %q", m, got, m.pending)
		}
		m.resets = nil
		m.pending = ""
	}
}
