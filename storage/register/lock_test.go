package register

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

func TestLockKeepsOnlyRevisionsThatOwnersAccept(t *testing.T) {
	const (
		writtenAt = 100
		lockedAt  = 200
		collected = writtenAt + vclock.MinRegisterTombstoneAge
	)
	for name, test := range map[string]struct {
		version   *vclock.Sibling
		closed    uint64
		revision  uint64
		isVisible bool
	}{
		"value":         {version: &vclock.Sibling{Value: []byte("v")}, closed: collected, revision: writtenAt},
		"expired value": {version: &vclock.Sibling{Value: []byte("v"), Expiry: lockedAt}, revision: lockedAt, isVisible: true},
		"tombstone":     {version: &vclock.Sibling{Tombstone: true}, closed: collected - 1, revision: writtenAt},
		"old tombstone": {version: &vclock.Sibling{Tombstone: true}, closed: collected, revision: collected + 1},
		"missing key":   {closed: collected, revision: collected + 1},
	} {
		t.Run(name, func(t *testing.T) {
			ballot := FirstBallot(1)
			var object vclock.Object
			if test.version != nil {
				var err error
				write := Change{Apply: func(*vclock.Sibling) (vclock.Sibling, error) { return *test.version, nil }}
				object, _, err = ApplyChange(object, ballot, writtenAt, 0, write)
				require.NoError(t, err)
			}

			lock := Lock{Txn: TxnID{N: 3, Slot: "s", Revision: 1}}
			locked, err := ApplyStep(object, ballot, lockedAt, test.closed, Step{Lock: lock})
			require.NoError(t, err)
			assert.Equal(t, test.revision, locked.MaxTime())
			assert.Equal(t, test.isVisible, !OnlyLockChanges(object, locked), "whether watchers are notified")
			decoded, err := vclock.DecodeObject(vclock.AppendObject(nil, locked))
			require.NoError(t, err)
			assert.Equal(t, vclock.Mixed, decoded.State())

			released, err := ApplyStep(decoded, ballot, lockedAt, test.closed, Step{Lock: lock, Release: true})
			require.NoError(t, err)
			assert.False(t, released.IsLocked())
			assert.True(t, OnlyLockChanges(locked, released))
		})
	}
}
