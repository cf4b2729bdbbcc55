package lag

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ago := func(seconds time.Duration) time.Time { return time.Now().Add(-seconds * time.Second) }
		b := backlog{started: ago(100)}
		want := func(what string, seconds time.Duration) {
			t.Helper()
			age, known := b.oldestWriteAge()
			assert.True(t, known, "%s: the age is unknown", what)
			assert.Equal(t, seconds*time.Second, age, what)
		}

		b.recordExchange(ago(101))
		if _, known := b.oldestWriteAge(); known {
			t.Error("an exchange from before the start says nothing about the time in between")
		}
		b.recordExchange(ago(90))
		want("after the first exchange", 0)
		b.recordMissedWrite(ago(91))
		want("a write fails that the exchange has covered", 0)
		b.recordMissedWrite(ago(50))
		b.recordMissedWrite(ago(80))
		want("two writes fail out of order", 80)
		b.recordExchange(ago(60))
		want("an exchange began between them", 60)
		b.recordExchange(ago(40))
		want("an exchange began after them", 0)
		b.inFlight.PushBack(ago(3))
		b.inFlight.PushBack(ago(1))
		want("two writes are in flight", 3)
	})
}

func TestRecentAcks(t *testing.T) {
	start := time.Unix(1000, 0)
	var acks recentAcks
	acks.record(start, 140*time.Millisecond)
	acks.record(start.Add(5*time.Second), 40*time.Millisecond)
	for _, test := range []struct{ after, window, want time.Duration }{
		{5 * time.Second, MaxWindow, 120 * time.Millisecond},
		{5 * time.Second, time.Second, 20 * time.Millisecond},
		{12 * time.Second, MaxWindow, 20 * time.Millisecond},
		{time.Minute, MaxWindow, 0},
	} {
		got := acks.longestDelay(start.Add(test.after), test.window)
		assert.Equal(t, test.want, got, "%+v: got %v", test, got)
	}
}
