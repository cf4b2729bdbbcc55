package storage

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// registerUnder returns a register with a value, as its leader writes it with a ballot.
func registerUnder(t *testing.T, b register.Ballot, old vclock.Object, value string) vclock.Object {
	t.Helper()
	o, _, err := register.ApplyChange(old, b, uint64(time.Now().UnixNano()), 0, register.Change{
		Apply: func(*vclock.Sibling) (vclock.Sibling, error) {
			return vclock.Sibling{Value: []byte(value), Tombstone: value == ""}, nil
		},
	})
	require.NoError(t, err)
	return o
}

func isOvertaken(err error) bool {
	var o interface{ Preempted() bool }
	return errors.As(err, &o) && o.Preempted()
}

// A store enforces its promises, also after a restart. It accepts versions with lower ballots only
// while it is recovering.
func TestPromises(t *testing.T) {
	var asked []ring.Key
	cfg := Config{Dir: t.TempDir(), OnPreempted: func(key ring.Key) { asked = append(asked, key) }}
	s := mustOpen(t, cfg)
	key := testKey(1)
	group := s.groups.groupOf(key)
	first, err := register.Ballot(0).Next(1)
	require.NoError(t, err)
	second, err := first.Next(1)
	require.NoError(t, err)
	promise := func(b register.Ballot, nonce uint64) bool {
		t.Helper()
		p := register.Promise{Ballot: b, Nonce: nonce, Leader: "n"}
		now, err := s.Promises().Promise(group, p)
		require.NoError(t, err)
		return now == p
	}
	merge := func(o vclock.Object) error { return s.Merge(key, vclock.AppendObject(nil, o)) }
	update := func(o vclock.Object) error {
		_, _, err := s.Update(key, func(vclock.Object, uint64) (vclock.Object, error) {
			return o, nil
		})
		return err
	}
	one := registerUnder(t, first, vclock.Object{}, "one")
	two := registerUnder(t, second, one, "two")
	require.NoError(t, merge(one))
	require.True(t, promise(second, 1), "a later ballot must be promised")
	require.False(t, promise(second, 2), "a ballot must not be promised to two leaders")
	require.False(t, promise(first, 1), "an earlier ballot must be refused")
	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	require.False(t, promise(first, 1), "an earlier ballot must be refused after a restart")
	require.True(t, promise(second, 1), "the promise must survive a restart")
	late := registerUnder(t, first, one, "late")
	err = merge(late)
	require.True(t, isOvertaken(err), "got %v, want a refusal of the earlier ballot", err)
	require.Equal(t, []ring.Key{key}, asked)
	if err := update(late); !isOvertaken(err) {
		t.Fatalf("an update that was promised away: %v", err)
	}
	assert.NoError(t, merge(one), "what is there already")
	assert.NoError(t, merge(two))
	more, err := s.MergeWrite(key, vclock.AppendObject(nil, one))
	require.NoError(t, err)
	assert.True(t, more, "the store must report that it has a newer version")
	third, err := second.Next(1)
	require.NoError(t, err)
	require.True(t, promise(third, 1), "a later ballot is refused")
	require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{group}, Recovering, "test"))
	late = registerUnder(t, second, two, "late")
	if err := update(late); !isOvertaken(err) {
		t.Errorf("a holder that has lost its vote counts on itself: %v", err)
	}
	assert.NoError(t, merge(late), "a copy for a store without a vote")
}

// A register that was collected here is not recreated with a version that another owner, which
// still has the tombstone, would treat as older.
func TestRegisterRecreated(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer func() { mustClose(t, s) }()
	key := testKey(1)
	b, err := register.Ballot(0).Next(1)
	require.NoError(t, err)
	gone := registerUnder(t, b, registerUnder(t, b, vclock.Object{}, "one"), "")
	require.NoError(t, s.Merge(key, vclock.AppendObject(nil, gone)))
	if n := collect(t, s, groupOf(s, key), gone.MaxTime()+vclock.MinRegisterTombstoneAge); n != 1 {
		t.Fatalf("%d objects were collected, want 1", n)
	}
	create := func(b register.Ballot) (next vclock.Object, err error) {
		_, _, err = s.Update(key, func(old vclock.Object, _ uint64) (vclock.Object, error) {
			next = registerUnder(t, b, register.Canonical(old), "two")
			return next, nil
		})
		return next, err
	}
	if next, err := create(b); !isOvertaken(err) {
		t.Errorf("with the tombstone, it is %v: %v", vclock.MergeObjects(gone, next).Siblings, err)
	}
	b, err = b.Next(1)
	require.NoError(t, err)
	next, err := create(b)
	require.NoError(t, err, "under the next ballot")
	assert.False(t, vclock.MergeObjects(gone, next).Siblings[0].Tombstone, "under the next ballot")
}

// A promise is on disk before Promise returns.
func TestPromiseSurvivesPowerLoss(t *testing.T) {
	live := memdisk.New()
	s := mustOpen(t, small(t, live))
	group := s.groups.groupOf(testKey(1))
	first, err := register.Ballot(0).Next(1)
	require.NoError(t, err)
	second, err := first.Next(1)
	require.NoError(t, err)
	_, err = s.Promises().Promise(group, register.Promise{Ballot: second, Leader: "a"})
	require.NoError(t, err)
	after := live.Crash(memdisk.Nothing, rand.New(rand.NewPCG(1, 1)))
	mustClose(t, s)
	s = mustOpen(t, small(t, after))
	defer func() { mustClose(t, s) }()
	now, err := s.Promises().Promise(group, register.Promise{Ballot: first, Leader: "b"})
	require.NoError(t, err, "after a power loss")
	assert.Equal(t, second, now.Ballot, "after a power loss")
}

// A merge in a batch reports a preempted register, as a single merge does.
func TestWriteAllReportsPreemptedRegisters(t *testing.T) {
	var asked []ring.Key
	s := mustOpen(t, Config{Dir: t.TempDir(), OnPreempted: func(key ring.Key) { asked = append(asked, key) }})
	defer mustClose(t, s)
	key := testKey(1)
	_, err := s.Promises().Promise(s.groups.groupOf(key), register.Promise{Ballot: register.FirstBallot(2), Leader: "n"})
	require.NoError(t, err)

	late := registerUnder(t, register.FirstBallot(1), vclock.Object{}, "late")
	writes := []Write{{Key: key, Object: vclock.AppendObject(nil, late)}, {Key: testKey(2), Object: object(1, 1, "v")}}
	s.WriteAll(writes)
	require.Error(t, writes[0].Err)
	require.NoError(t, writes[1].Err)
	assert.Equal(t, []ring.Key{key}, asked)
}
