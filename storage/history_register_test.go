package storage

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// propose returns a register after a change under the ballot of a ring version. An empty value deletes it.
func propose(t *testing.T, base vclock.Object, ringVersion, at uint64, value string) vclock.Object {
	apply := func(*vclock.Sibling) (vclock.Sibling, error) {
		return vclock.Sibling{Value: []byte(value), Tombstone: value == ""}, nil
	}
	next, _, err := register.ApplyChange(base, register.FirstBallot(ringVersion), at, 0, register.Change{Apply: apply})
	require.NoError(t, err)
	return next
}

// storeWith returns a store that has accepted these proposals.
func storeWith(t *testing.T, proposals ...vclock.Object) *Store {
	s := openUntilEnd(t, historyConfig(t))
	for _, proposal := range proposals {
		replicate(t, s, pastKey, proposal)
	}
	return s
}

// registerReader returns a reader after a linearizable read that has found a revision.
func registerReader(t *testing.T, revision uint64, stores ...*Store) *past.Reader {
	reader := readerOf(t, pastKey, stores...)
	reader.IsRegister = true
	reader.Revision = revision
	return reader
}

// A deposed leader has made proposals that nobody else has accepted. Its clock may be ahead, or it may have gone on
// for a while, so they can lie anywhere among the changes of many later leaders.
func TestAbandonedProposalsAreNotInTheHistory(t *testing.T) {
	const leaders = 9
	chosen := []vclock.Object{propose(t, vclock.Object{}, 1, 10, "1")}
	values := []string{"1"}
	for i := uint64(2); i <= leaders; i++ {
		values = slices.Insert(values, 0, string(rune('0'+i)))
		chosen = append(chosen, propose(t, chosen[i-2], i, 10*i, values[0]))
	}
	follower := storeWith(t, chosen...)

	for at := uint64(15); at < 10*leaders+10; at += 10 {
		abandoned := propose(t, chosen[0], 1, at, "abandoned")
		deposed := storeWith(t, chosen[0], abandoned, propose(t, abandoned, 1, at+1, "abandoned"))
		for range 2 {
			reader := registerReader(t, 10*leaders, follower, deposed)
			assert.Equal(t, values, timeline(t, reader, 1), "proposed at %d", at)
			assert.Equal(t, values, timeline(t, reader, 100), "proposed at %d", at)
			assert.Equal(t, values[leaders-at/10], stateAt(t, reader, at+1), "proposed at %d", at)
			replicate(t, deposed, pastKey, chosen[leaders-1])
		}
	}
}

func TestProposalInProgressIsNotInTheHistory(t *testing.T) {
	chosen := propose(t, vclock.Object{}, 1, 10, "chosen")
	reader := registerReader(t, 10, storeWith(t, chosen, propose(t, chosen, 1, 20, "open")), storeWith(t, chosen))
	assert.Equal(t, []string{"chosen"}, timeline(t, reader, 1))
	assert.Equal(t, "chosen", stateAt(t, reader, 30))
}

func TestProposingAgainIsNoChange(t *testing.T) {
	chosen := propose(t, vclock.Object{}, 1, 10, "v")
	again, err := register.Repropose(chosen, register.FirstBallot(2))
	require.NoError(t, err)
	locked, err := register.ApplyStep(again, register.FirstBallot(2), 20, 0, register.Step{Lock: register.Lock{Txn: register.TxnID{N: 3}}})
	require.NoError(t, err)
	s := storeWith(t, chosen, again, locked)
	assert.Len(t, entriesOf(t, s), 1)
	assert.Equal(t, []string{"v"}, timeline(t, registerReader(t, 10, s), 1))
}

// The register that is created next knows nothing of the earlier changes.
func TestCollectedTombstoneVouchesForThePast(t *testing.T) {
	const later = 2 * vclock.MinRegisterTombstoneAge
	old := propose(t, vclock.Object{}, 1, 10, "old")
	abandoned := propose(t, old, 1, 15, "abandoned")
	s := storeWith(t, old, abandoned, propose(t, abandoned, 1, 16, "abandoned"), propose(t, old, 2, 20, ""))
	require.Equal(t, 1, collect(t, s, groupOf(s, pastKey), later))
	assert.Equal(t, "old", stateAt(t, registerReader(t, 0, s), 17))

	replicate(t, s, pastKey, propose(t, vclock.Object{}, 3, later+1, "new"))
	reader := registerReader(t, later+1, s)
	assert.Equal(t, "old", stateAt(t, reader, 17))
	assert.Equal(t, []string{"new", "-", "old"}, timeline(t, reader, 1))
}
