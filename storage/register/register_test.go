package register

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

// nameAt is a request of a client that gives no name, made at a time.
func nameAt(t *testing.T, at time.Time, i int) ID {
	t.Helper()
	b := binary.BigEndian.AppendUint64(nil, uint64(at.UnixMilli())<<16|7<<12)
	id, err := ParseID(fmt.Sprintf("%x-%x-%x-8000-%012x", b[:4], b[4:6], b[6:8], i))
	require.NoError(t, err)
	return id
}

// TestDeleteOfNothing checks that a named delete that has found nothing does not delete what is
// created later, when it is repeated or comes late.
func TestDeleteOfNothing(t *testing.T) {
	now := time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC)
	id, o := nameAt(t, now, 1), vclock.Object{}
	change := func(id ID, tombstone bool) (r Result) {
		now = now.Add(time.Second)
		var err error
		o, r, err = ApplyChange(o, FirstBallot(1), uint64(now.UnixNano()), 0, Change{
			ID: id, Apply: func(*vclock.Sibling) (vclock.Sibling, error) {
				return vclock.Sibling{Tombstone: tombstone}, nil
			},
		})
		require.NoError(t, err)
		return r
	}
	change(id, true)
	change(ID{}, false)
	r := change(id, true)
	assert.True(t, r.Replayed, "repeated")
	assert.False(t, o.Siblings[0].Tombstone, "repeated")
}

// A backup can hold a revision from a wrong clock, which transactions have passed on to many keys.
func TestRestoreOfFutureRevision(t *testing.T) {
	now := time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC)
	revision := uint64(now.AddDate(1, 0, 0).UnixNano())
	apply := func(*vclock.Sibling) (vclock.Sibling, error) { return vclock.Sibling{}, nil }
	restored, result, err := ApplyChange(vclock.Object{}, FirstBallot(1), uint64(now.UnixNano()), 0, Change{Restored: revision, Apply: apply})
	require.NoError(t, err)
	assert.Greater(t, result.Revision, revision)

	later := now.Add(MaxAhead + time.Second)
	write := func(id ID) error {
		_, _, err := ApplyChange(restored, FirstBallot(1), uint64(later.UnixNano()), 0, Change{ID: id, Apply: apply})
		return err
	}
	assert.NoError(t, write(nameAt(t, later, 1)), "a new request")
	assert.ErrorIs(t, write(nameAt(t, now.Add(MaxAhead-time.Second), 2)), ErrForgotten, "a request that the value may include")
}

// TestClockThatWasAhead checks that requests with IDs are still applied, and only once, after a
// leader with a wrong clock has changed the register.
func TestClockThatWasAhead(t *testing.T) {
	now := time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC)
	o, b := vclock.Object{}, FirstBallot(1)
	change := func(wallClock time.Time, id ID) (r Result, err error) {
		o, r, err = ApplyChange(o, b, uint64(wallClock.UnixNano()), 0, Change{
			ID: id, Apply: func(*vclock.Sibling) (s vclock.Sibling, err error) { return s, nil },
		})
		return r, err
	}
	_, err := change(now.AddDate(1, 0, 0), ID{})
	require.NoError(t, err)
	const requests = maxRequests + 10
	for i := range requests {
		at := now.Add(time.Duration(i) * time.Second)
		r, err := change(at, nameAt(t, at, i))
		require.NoError(t, err, "request %d", i)
		require.False(t, r.Replayed, "request %d", i)
	}
	for i := range requests {
		at := now.Add(time.Duration(i) * time.Second)
		r, err := change(at, nameAt(t, at, i))
		known := i >= requests-maxRequests
		require.Equal(t, known, r.Replayed, "replay of request %d", i)
		if known {
			require.NoError(t, err, "replay of request %d", i)
		} else {
			require.Error(t, err, "replay of request %d", i)
		}
	}
}

// counter is a register to which requests add.
type counter struct {
	object vclock.Object
	now    time.Time
}

func newCounter() *counter {
	return &counter{now: time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC)}
}

func (c *counter) add(id ID) (result Result, err error) {
	c.now = c.now.Add(time.Millisecond)
	c.object, result, err = ApplyChange(c.object, FirstBallot(1), uint64(c.now.UnixNano()), 0, Change{
		ID:        id,
		KeepValue: true,
		Apply: func(old *vclock.Sibling) (vclock.Sibling, error) {
			n := 0
			if old != nil {
				n, _ = strconv.Atoi(string(old.Value))
			}
			return vclock.Sibling{Value: []byte(strconv.Itoa(n + 1))}, nil
		},
	})
	return result, err
}

// A client whose clock is ahead sends more requests than a register can remember.
func TestFastClockAffectsOnlyItsClient(t *testing.T) {
	c := newCounter()
	refused := 0
	for i := range maxRequests + 100 {
		if _, err := c.add(nameAt(t, c.now.Add(30*time.Second), i)); errors.Is(err, ErrAhead) {
			refused++
		}
		_, err := c.add(nameAt(t, c.now.Add(-100*time.Millisecond), i))
		require.NoError(t, err, "request %d of a client with a correct clock", i)
	}
	if want := maxRequests/2 + 100; refused != want {
		t.Errorf("%d requests from the future were refused, want %d", refused, want)
	}
}

func TestRepeatedRequestsAsTheyAge(t *testing.T) {
	c := newCounter()
	var ids []ID
	for i := range 2 * minRequests {
		ids = append(ids, nameAt(t, c.now, i))
		_, err := c.add(ids[i])
		require.NoError(t, err)
	}
	r, err := c.add(ids[0])
	require.NoError(t, err, "repeated at once")
	assert.True(t, r.Replayed, "repeated at once")
	assert.Equal(t, "1", string(r.Version.Value), "repeated at once")

	c.now = c.now.Add(2 * time.Minute)
	_, err = c.add(ID{})
	require.NoError(t, err)
	r, err = c.add(ids[minRequests])
	require.NoError(t, err, "one of the newest, repeated late")
	assert.True(t, r.Replayed, "one of the newest, repeated late")
	assert.Nil(t, r.Version, "one of the newest, repeated late")
	_, err = c.add(ids[0])
	assert.ErrorIs(t, err, ErrForgotten, "the oldest, repeated late")
}

func TestIncludesAcrossBallots(t *testing.T) {
	change := func(o vclock.Object, b Ballot) (vclock.Object, ChangeMark) {
		o, r, err := ApplyChange(o, b, 1, 0, Change{Apply: func(*vclock.Sibling) (s vclock.Sibling, err error) { return s, nil }})
		require.NoError(t, err)
		return o, r.Applied
	}
	o, chosen := change(vclock.Object{}, FirstBallot(1))
	_, lost := change(o, FirstBallot(1))
	for ring := uint64(2); ring <= maxMarks+1; ring++ {
		o, _ = change(o, FirstBallot(ring))
		known := ring <= maxMarks
		in, sure := IncludesChange(o, chosen)
		assert.Equal(t, known, in, "chosen change under ballot %d", ring)
		assert.Equal(t, known, sure, "chosen change under ballot %d", ring)
		in, sure = IncludesChange(o, lost)
		assert.False(t, in, "lost change under ballot %d", ring)
		assert.Equal(t, known, sure, "lost change under ballot %d", ring)
	}
}

// The clocks of clients that the register already knows jump ahead.
func TestKnownClientsWithAFastClock(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var o vclock.Object
	send := func(name string, made time.Time) (Result, error) {
		ms := made.UnixMilli()
		id, err := ParseID(fmt.Sprintf("%s/%08x-%04x-7000-8000-000000000001", name, ms>>16, ms&0xffff))
		require.NoError(t, err)
		next, r, err := ApplyChange(o, FirstBallot(1), uint64(now.UnixNano()), 0, Change{
			ID:    id,
			Apply: func(*vclock.Sibling) (vclock.Sibling, error) { return vclock.Sibling{Value: []byte("1")}, nil },
		})
		if err == nil {
			o = next
		}
		return r, err
	}
	for _, ahead := range []time.Duration{0, 30 * time.Second} {
		for i := range maxRequests {
			now = now.Add(time.Millisecond)
			_, _ = send(fmt.Sprint("fast-", i), now.Add(ahead))
		}
	}
	_, err := send("ann", now)
	require.NoError(t, err)
	if r, err := send("ann", now); !r.Replayed {
		t.Errorf("ann's immediate replay: %v", err)
	}
	_, err = send("bob", now.Add(-time.Millisecond))
	assert.NoError(t, err, "bob's first attempt, 1 ms on its way")
}
