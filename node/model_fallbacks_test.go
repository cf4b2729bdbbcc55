package node

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
)

// TestFallbacksMatchModel is TestReferenceModel with five nodes, and with writes on both sides of network
// partitions between the owners of a key and its fallback replicas. Finally, a node leaves the ring.
func TestFallbacksMatchModel(t *testing.T) {
	race.SkipSlow(t)
	first, count := seedRange(5)
	for seed := first; seed < first+max(count, 1); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			simulated(t, func(t *testing.T, s *simulation) {
				r := newModelRun(t, s, seed)
				r.fault = ownersAreCutOff
				r.regions = oneRegion
				r.autoRemove = false
				r.startCluster()
				key := pick(r.random, modelKeys...)
				for _, kind := range []bucketType{siblingsBucket, siblingsBucket, lwwBucket, mergeBucket} {
					r.checkOutage(r.bucket(kind), key)
				}
				r.checkLeave()
			})
		})
	}
}

// checkOutage writes a key before and during a network partition, and compares the result of the handoff.
func (r *modelRun) checkOutage(bucket *modelBucket, key string) {
	const requests = 12
	for range requests {
		r.avoidExpiry(bucket, modelMargin)
		r.request(bucket, key)
	}

	owners, fallbacks := r.cutOffOwners(bucket, key)
	for i := range requests {
		r.avoidExpiry(bucket, modelMargin)
		w, token := r.randomWrite(bucket, key)
		w.ownerless = i == 0 || r.random.IntN(3) > 0
		r.through = owners
		if w.ownerless {
			r.through = fallbacks
		}
		if w.ownerless && bucket.kind == mergeBucket { // an invalid document would be refused for that reason
			w.value = modelValue{data: `{"n":1}`, contentType: "application/json"}
		}
		r.sendWrite(bucket, key, w, token)
	}
	r.do("wait 5s") // the owners try to collect their tombstones

	r.through = r.s.hosts
	for _, line := range []string{"heal", "reconnected", "delivered", "digests"} {
		r.do(line)
	}
	r.avoidExpiry(bucket, modelMargin)
	bucket.key(key, time.Now()).handOff()
	r.get(bucket, key)
	r.checkPage(bucket, url.Values{}, bucket.list("", time.Now()), false)
	r.find(bucket)
}

// checkLeave sends requests and index queries before, while and after a node hands over its keys.
func (r *modelRun) checkLeave() {
	requests := func() {
		for _, bucket := range r.buckets {
			for _, key := range modelKeys {
				r.avoidExpiry(bucket, modelMargin)
				r.request(bucket, key)
			}
			r.find(bucket)
		}
	}
	r.through = r.s.hosts[:4]
	requests()
	a := apiOf(r.t, r.s)
	a.want("leave n5", "agreed")
	for deadline := time.Now().Add(settleTime); r.s.newestRing().TargetLayout() != nil && time.Now().Before(deadline); {
		requests()
		time.Sleep(200 * time.Millisecond)
	}
	a.settle()
	requests()
}

// cutOffOwners separates the owners of a key from the other nodes, and waits until all have noticed.
func (r *modelRun) cutOffOwners(bucket *modelBucket, key string) (owners, fallbacks []*simHost) {
	layout := r.s.newestRing()
	ids := layout.Owners(layout.Partition(ring.NewKey(string(bucket.kind), key).Token), 3)
	sides := []string{"/"}
	for _, h := range r.s.hosts {
		if slices.Contains(ids, h.id) {
			owners = append(owners, h)
			sides = slices.Insert(sides, 0, h.name)
		} else {
			fallbacks = append(fallbacks, h)
			sides = append(sides, h.name)
		}
	}
	r.do("split " + strings.Join(sides, " "))
	r.do("wait 30s")
	return owners, fallbacks
}
