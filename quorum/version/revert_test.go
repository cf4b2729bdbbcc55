package version

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// reverting makes a write conditional on a read that found a value.
func reverting(w Write, read vclock.Object) Write {
	w.Value.Restore = &request.Restore{IfUnchanged: true, SavedAt: Nanos(restoreTime)}
	w.Context = new(read.Context())
	return w
}

func TestRevertLosesAgainstUnseenWrites(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		bad := r.write(vclock.Object{}, -time.Minute, putOf(`{"v":"bad"}`))
		for _, revert := range []Write{putOf(`{"v":"old"}`), deletion()} {
			reverted := r.write(bad, 0, reverting(revert, bad))
			assert.Equal(r, reverted, r.write(reverted, time.Second, reverting(revert, bad)), "after a retry")
			for _, offset := range []time.Duration{-time.Second, time.Second} {
				assert.Equal(r, []string{`{"v":"good"}`}, r.values(r.merge(reverted, r.write(bad, offset, putOf(`{"v":"good"}`)))))
				assert.Empty(r, r.values(r.merge(reverted, r.write(bad, offset, deletion()))))
			}
		}
	})
}

func TestCoordinatorChecksThatKeyIsUnchanged(t *testing.T) {
	forEachLeaderlessType(t, func(r *restoreTest) {
		bad := r.write(vclock.Object{}, -time.Minute, putOf(`{"v":"bad"}`))
		revert := reverting(putOf(`{"v":"old"}`), bad)
		_, err := r.try(r.write(bad, -time.Second, putOf(`{"v":"good"}`)), 0, revert, 0)
		assert.ErrorContains(r, err, "has changed")
		_, err = r.try(vclock.Object{}, 0, revert, 0)
		assert.ErrorContains(r, err, "does not exist", "after a delete that was collected")
	})
}

func TestRevertedDocumentKeepsFieldsBesideUnseenPatch(t *testing.T) {
	r := &restoreTest{T: t, kind: request.Merging}
	bad := r.write(vclock.Object{}, -time.Minute, putOf(`{"a":"bad","b":"bad","n":100}`))
	reverted := r.write(bad, 0, reverting(putOf(`{"a":"old","b":"old","n":5}`), bad))
	patched := r.write(bad, -time.Second, patchOf(`{"b":"good","n":{"$add":1}}`))
	assert.Equal(t, []string{`{"a":"old","b":"good","n":6}`}, r.values(r.merge(reverted, patched)))
}
