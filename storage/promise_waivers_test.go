package storage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestWaiverLastsUntilItIsEnded(t *testing.T) {
	allowed := false
	cfg := Config{Dir: t.TempDir(), WaivesPromises: func(ring.ReplicaGroup) bool { return allowed }}
	s := mustOpen(t, cfg)
	defer func() { mustClose(t, s) }()
	key := testKey(1)
	promised := register.FirstBallot(2)
	_, err := s.Promises().Promise(s.groups.groupOf(key), register.Promise{Ballot: promised})
	require.NoError(t, err)
	wantWaiver := func(when string, want register.Ballot) {
		t.Helper()
		if got := s.Promises().WaivedBelow(key); got != want {
			t.Fatalf("%s: waived below %x, want %x", when, got, want)
		}
		mustClose(t, s)
		s = mustOpen(t, cfg)
		if got := s.Promises().WaivedBelow(key); got != want {
			t.Fatalf("%s and a restart: waived below %x, want %x", when, got, want)
		}
	}
	endWaivers := func(synced bool) {
		t.Helper()
		err := s.Promises().EndWaivers(func(ring.ReplicaGroup) bool { return synced })
		require.NoError(t, err)
	}

	first := registerUnder(t, register.FirstBallot(1), vclock.Object{}, "missed")
	missed := vclock.AppendObject(nil, first)
	if err := s.Merge(key, missed); !isOvertaken(err) {
		t.Fatalf("an ordinary repair: got %v, want it preempted", err)
	}
	allowed = true
	if _, err := s.MergeWrite(key, missed); !isOvertaken(err) {
		t.Fatalf("a proposal: got %v, want it preempted", err)
	}
	wantWaiver("after rejections", 0)

	require.NoError(t, s.Merge(key, missed))
	late := vclock.AppendObject(nil, registerUnder(t, register.FirstBallot(1), first, "late"))
	if _, err := s.MergeWrite(key, late); !isOvertaken(err) {
		t.Fatalf("a proposal under a waiver: got %v, want it preempted", err)
	}
	allowed = false
	wantWaiver("after a repair", promised)
	endWaivers(false)
	wantWaiver("after other groups have synced", promised)
	endWaivers(true)
	wantWaiver("after the group has synced", 0)
}
