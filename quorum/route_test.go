package quorum

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Batch and Put validate a write alike, on replicas of the key and on nodes that forward it.
func TestBatchRejectsWhatPutRejects(t *testing.T) {
	past := sample("a").Context()
	for name, invalid := range map[string]Write{
		"a revision in an ordinary bucket": {Value: text("v"), Options: WriteOptions{Context: new(vclock.RevisionContext(7))}},
		"a patch in an ordinary bucket":    {Value: request.Value{Patch: true, Bytes: []byte("{}"), ContentType: "application/json"}},
		"a context that replaces nothing":  {Value: text("v"), Options: WriteOptions{Context: &past, EmptyContext: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 5)
				defer c.close()
				invalid.Key = ring.NewKey("b", "k")
				for _, node := range c.owners(invalid.Key) {
					_, err := node.coordinator.Put(t.Context(), invalid.Key, invalid.Value, invalid.Options)
					errorOf(t, err, api.CodeInvalidArgument)

					// Two writes, because a single one is not forwarded as a batch.
					writes := []Write{invalid, invalid}
					require.NoError(t, node.coordinator.Batch(t.Context(), nil, writes, nil))
					errorOf(t, writes[0].Err, api.CodeInvalidArgument)
				}
				allShow(t, c, invalid.Key)
			})
		})
	}
}

// A recovering replica coordinates a write that all others decline. It does not if they decline
// because they use another ring: they would refuse its replica writes too, and under a newer ring it
// may not be a replica at all.
func TestLastResortNeedsTheCurrentRing(t *testing.T) {
	for name, ringIsStale := range map[string]bool{"current ring": false, "stale ring": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				defer c.close()
				key := ring.NewKey("b", "k")
				recovering := c.owners(key)[0]
				c.hush(true, recovering)

				refusal := &wireError{text: "busy", outcome: health.Overloaded, notApplied: true}
				if ringIsStale {
					refusal = &wireError{text: "stale", outcome: health.Stale, notApplied: true, stale: c.layout.Version() + 2}
				}
				c.setFates(func(_, _ ring.NodeID, class string) fate {
					if class == "coordinate" {
						return fate{err: refusal}
					}
					return fate{}
				})

				_, err := recovering.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
				if !ringIsStale {
					require.NoError(t, err)
					allShow(t, c, key, "v")
					return
				}
				if e := errorOf(t, err, api.CodeQuorumUnavailable); e.Outcome != api.NotApplied {
					t.Errorf("got outcome %v, want not applied", e.Outcome)
				}
				allShow(t, c, key)
			})
		})
	}
}
