package version

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// A version without the mark may also come from a node or a data directory that does not know it.
func TestMajorityMarkWaitsUntilWeakerWritesAreStable(t *testing.T) {
	for _, bucketType := range []request.BucketType{request.Siblings, request.LastWriteWins, request.Merging} {
		var object vclock.Object
		isMarkedAfter := func(w Write) bool {
			w.Type = bucketType
			w.Actor = 1
			w.Now = time.Now
			w.MaxValue = 1 << 20
			w.Value = request.Value{ContentType: vclock.TypeJSON, Bytes: []byte("{}")}
			var err error
			object, err = w.Apply(object, 0)
			require.NoError(t, err)
			return object.Siblings[0].NeededMajority()
		}
		assert.True(t, isMarkedAfter(Write{NeedsMajority: true}))
		assert.True(t, isMarkedAfter(Write{NeedsMajority: true}))
		assert.False(t, isMarkedAfter(Write{}))
		assert.False(t, isMarkedAfter(Write{NeedsMajority: true}))
		assert.False(t, isMarkedAfter(Write{NeedsMajority: true, StableTimestamp: object.MaxTime() - 1}))
		assert.True(t, isMarkedAfter(Write{NeedsMajority: true, StableTimestamp: object.MaxTime()}))
	}
}

func TestMajorityMarkKeepsTheFloor(t *testing.T) {
	for _, floor := range []uint64{0, 1, 128, 1 << 56} {
		s := vclock.Sibling{Precedence: vclock.Weak}
		s.SetFloor(floor)
		assert.False(t, s.NeededMajority())
		s.MarkMajority()
		assert.True(t, s.NeededMajority())
		assert.False(t, s.IsWeakAgainst(vclock.Sibling{Time: floor}))
		assert.True(t, s.IsWeakAgainst(vclock.Sibling{Time: floor + 1}))
	}
}
