package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/race"
)

// TestOversizedKeysMatchModel writes keys with too many index entries before their indexes exist. They are
// then queried, changed, moved to other nodes, restored and shrunk. Unlike in TestReferenceModel, no
// replica is stale, because some buckets check the limit only against the coordinator's replica.
func TestOversizedKeysMatchModel(t *testing.T) {
	race.SkipSlow(t)
	kinds := []bucketType{lwwBucket, siblingsBucket, mergeBucket, linearizableBucket}
	first, count := seedRange(5)
	for seed := first; seed < first+max(count, 1); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			simulated(t, func(t *testing.T, s *simulation) {
				r := newModelRun(t, s, seed)
				r.fault = memberIsRemoved // for its four nodes
				r.regions = oneRegion
				r.autoRemove = false
				r.startCluster()
				bucket := r.bucket(kinds[seed%uint64(len(kinds))])
				r.buckets = []*modelBucket{bucket}

				shapes := r.createOversizedKeys(bucket)
				for i, shape := range shapes {
					r.checkOversizedWrites(bucket, modelKeys[i], shape)
				}
				r.checkQueriesDuringLeave(bucket)
				r.checkRestoresUnderTraffic(0) // restores at least one of the four
				r.checkWritesAtLimit(bucket, modelKeys[0])
			})
		})
	}
}

// modelShape describes a document with many index entries.
type modelShape struct {
	first, tags int // the tags are consecutive numbers, as strings
	digits      int // to which each tag is padded
	isSet       bool
	cities      int
	score       int
}

func (s modelShape) put() modelWrite {
	var array []string
	set := map[string]bool{}
	for i := range s.tags {
		tag := fmt.Sprintf("t%0*d", s.digits, s.first+i)
		array = append(array, tag)
		set[tag] = true
	}
	cities := make([]int, s.cities)
	for i := range cities {
		cities[i] = i
	}
	object := map[string]any{"tag": array, "address": map[string]any{"city": cities}, "score": s.score}
	if s.isSet {
		object["tag"] = set
	}
	data, err := json.Marshal(object)
	if err != nil {
		panic(err)
	}
	return blindPut(string(data))
}

// createOversizedKeys returns the shapes of the first modelKeys. One more key is oversized until it expires.
func (r *modelRun) createOversizedKeys(bucket *modelBucket) []modelShape {
	shapes := []modelShape{
		{tags: 1002, isSet: true},
		{tags: 150, digits: 2000}, // too many bytes
		{tags: 33, cities: 33},
		{tags: 102, cities: 100}, // too many to store: replicas examine the object
	}
	if bucket.kind == mergeBucket { // it has no compound index
		shapes[2] = modelShape{tags: 1002}
		shapes[3] = modelShape{tags: 10_002, isSet: true}
	}
	configure := func() {
		require.NoError(r.t, r.s.setBucket("n1", string(bucket.kind), bucket.settings()))
		time.Sleep(5 * time.Second) // until all nodes have built the indexes
	}

	bucket.unindexed = true
	configure()
	for i, shape := range shapes {
		r.expectWrite(bucket, modelKeys[i], shape.put(), http.StatusOK)
	}
	expiring := pick(r.random, shapes[2:]...).put()
	expiring.ttl = "10s"
	r.expectWrite(bucket, modelKeys[4], expiring, http.StatusOK)
	r.expectWrite(bucket, modelKeys[5], modelShape{first: 1, tags: 2}.put(), http.StatusOK)
	bucket.unindexed = false
	configure()
	r.checkWholeIndexes(bucket)

	time.Sleep(5*time.Second + modelMargin)
	return shapes
}

// checkOversizedWrites tries to grow an oversized key, and shrinks it by too little to reach the limit.
func (r *modelRun) checkOversizedWrites(bucket *modelBucket, key string, shape modelShape) {
	larger := shape
	larger.tags++
	r.expectWrite(bucket, key, larger.put(), http.StatusRequestEntityTooLarge)

	smaller := shape
	smaller.first += 2 // with one new member
	smaller.tags--
	isAboveTwiceTheLimit := shape.tags*max(shape.cities, 1) > 2000
	if bucket.kind == mergeBucket && isAboveTwiceTheLimit {
		r.expectWrite(bucket, key, smaller.put(), http.StatusRequestEntityTooLarge)
		r.expectWrite(bucket, key, blindPatch(`{"tag":{"t0":null}}`), http.StatusOK)
	} else {
		r.expectWrite(bucket, key, smaller.put(), http.StatusOK)
	}

	switch bucket.kind {
	case siblingsBucket:
		sibling := modelShape{tags: 2} // with new entries
		if isAboveTwiceTheLimit {
			sibling = modelShape{first: smaller.first, tags: 2, cities: 1} // without any
		}
		r.expectWrite(bucket, key, withContext(sibling.put(), 0), http.StatusRequestEntityTooLarge)
	case mergeBucket, linearizableBucket:
		r.expectWrite(bucket, key, blindPatch(`{"n":{"$add":1}}`), http.StatusOK)
		r.expectWrite(bucket, key, blindPatch(shape.put().value.data), http.StatusRequestEntityTooLarge)
	}
	r.find(bucket)
}

// checkWritesAtLimit fills a key exactly, and tries to add one entry.
func (r *modelRun) checkWritesAtLimit(bucket *modelBucket, key string) {
	full := modelShape{tags: 1000, isSet: true}.put()
	full.ttl = "10s"
	r.expectWrite(bucket, key, full, http.StatusOK)

	one := modelShape{first: 999, tags: 2, isSet: true}.put() // the second tag is new
	switch bucket.kind {
	case siblingsBucket: // entries that siblings share count once
		r.expectWrite(bucket, key, withContext(modelShape{tags: 2}.put(), 0), http.StatusOK)
		one = withContext(one, 0)
	case lwwBucket: // the replaced value does not count, even if the write has not seen it
		r.expectWrite(bucket, key, withContext(one, 0), http.StatusOK)
		r.checkWholeIndexes(bucket)
		return
	default:
		one.method = http.MethodPatch
	}
	r.expectWrite(bucket, key, one, http.StatusRequestEntityTooLarge)
	time.Sleep(10*time.Second + modelMargin) // until the full value has expired

	one.context = nil // an expired sibling counts until it is replaced or collected
	r.expectWrite(bucket, key, one, http.StatusOK)
	r.checkWholeIndexes(bucket)
}

func blindPatch(patch string) modelWrite {
	w := blindPut(patch)
	w.method = http.MethodPatch
	return w
}

// expectWrite sends a write that is blind or has the context "none": in turn alone, in a batch or in a
// transaction. The model must predict the status want, which shows that the intended case is reached.
func (r *modelRun) expectWrite(bucket *modelBucket, key string, w modelWrite, want int) {
	time.Sleep(50 * time.Millisecond) // until all replicas have the previous write
	if _, status := bucket.evaluate(bucket.key(key, time.Now()), w, r.step+1, time.Time{}); status != want {
		r.failf("%s of %s/%q: the model predicts %d, want %d", w.method, bucket.kind, key, status, want)
	}
	token := ""
	if w.context != nil {
		token = client.NoContext
	}
	value := api.Value{Data: []byte(w.value.data), ContentType: w.value.contentType}
	r.turn++
	switch turn := (r.seed + r.turn) % 3; {
	case turn == 0:
		operation := api.Operation{Key: api.Key(key), Patch: w.method == http.MethodPatch, Value: value, TTL: w.ttl, Context: token}
		r.sendBatch(bucket, []modelWrite{w}, []api.Operation{operation})
	case turn == 1 && bucket.isLinearizable():
		action := api.TxnAction(strings.ToLower(w.method))
		operation := api.TxnOperation{Action: action, Bucket: string(bucket.kind), Key: api.Key(key), Value: value, TTL: w.ttl, Context: token}
		r.transact([]modelOperation{{bucket, key, w}}, []api.TxnOperation{operation})
	default:
		r.sendWrite(bucket, key, w, token)
	}
}

// checkQueriesDuringLeave queries the indexes while and after a node hands over its keys.
func (r *modelRun) checkQueriesDuringLeave(bucket *modelBucket) {
	r.through = r.s.hosts[:3]
	a := apiOf(r.t, r.s)
	a.want("leave n4", "agreed")
	for range 2 {
		r.find(bucket)
		time.Sleep(time.Duration(r.random.IntN(1000)) * time.Millisecond)
	}
	a.settle()
	r.checkWholeIndexes(bucket)
}

// checkWholeIndexes lists all keys of each index.
func (r *modelRun) checkWholeIndexes(bucket *modelBucket) {
	for _, index := range bucket.indexes() {
		r.avoidExpiry(bucket, modelMargin)
		query := url.Values{"by": {index}, "reverse": {pick(r.random, "false", "true")}}
		r.checkPage(bucket, query, bucket.find(query, time.Now()), true)
	}
}
