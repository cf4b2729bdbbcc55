package register

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"github.com/rondodb/rondo/storage/vclock"
)

// nameAt is a request of a client that gives no name, made at a time.
func nameAt(t *testing.T, at time.Time, i int) ID {
	t.Helper()
	b := binary.BigEndian.AppendUint64(nil, uint64(at.UnixMilli())<<16|7<<12)
	id, err := ParseID(fmt.Sprintf("%x-%x-%x-8000-%012x", b[:4], b[4:6], b[6:8], i))
	if err != nil {
		t.Fatal(err)
	}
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
		o, r, err = Next(o, First(1), uint64(now.UnixNano()), 0, Change{
			ID: id, Make: func(*vclock.Sibling) (vclock.Sibling, error) {
				return vclock.Sibling{Tombstone: tombstone}, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	change(id, true)
	change(ID{}, false)
	if r := change(id, true); !r.Repeated || o.Siblings[0].Tombstone {
		t.Errorf("repeated: %+v, the key is %+v", r, o.Siblings)
	}
}

// TestClockThatWasAhead checks that named requests go on counting, and count once, in a register
// that a holder with a wrong clock has changed.
func TestClockThatWasAhead(t *testing.T) {
	now := time.Date(2026, 12, 24, 0, 0, 0, 0, time.UTC)
	o, b := vclock.Object{}, First(1)
	change := func(wall time.Time, id ID) (r Result, err error) {
		o, r, err = Next(o, b, uint64(wall.UnixNano()), 0, Change{
			ID: id, Make: func(*vclock.Sibling) (s vclock.Sibling, err error) { return s, nil },
		})
		return r, err
	}
	if _, err := change(now.AddDate(1, 0, 0), ID{}); err != nil {
		t.Fatal(err)
	}
	for i := range 3 * maxRequests {
		at := now.Add(time.Duration(i) * time.Second)
		if r, err := change(at, nameAt(t, at, i)); err != nil || r.Repeated {
			t.Fatalf("request %d: %+v, %v", i, r, err)
		}
	}
	for i := range 3 * maxRequests {
		at := now.Add(time.Duration(i) * time.Second)
		r, err := change(at, nameAt(t, at, i))
		if known := i >= 2*maxRequests; known != r.Repeated || known != (err == nil) {
			t.Fatalf("request %d again: %+v, %v", i, r, err)
		}
	}
}
