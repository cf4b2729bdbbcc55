package node

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

const takeOne = `{"left":{"$add":-1}}`

func TestReplayReturnsTheOriginalResult(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		draw := func(id string) apiResponse {
			return a.ok("n1", "PATCH", "kv/b/invoice?return=value", `{"n":{"$add":1}}`, "Idempotency-Key", id)
		}
		ann := uuidAt(time.Now())
		draw(ann)
		draw(uuidAt(time.Now()))
		again := draw(ann)
		assert.Equal(t, `{"n":1}`, again.value(), "replay")
		assert.True(t, again.Replayed, "replay")

		time.Sleep(61 * time.Second)
		draw(uuidAt(time.Now()))
		again = draw(ann)
		assert.True(t, again.ResultExpired, "late replay")
		assert.Nil(t, again.Values, "late replay")
		a.wantValue("n2", "kv/b/invoice", `{"n":3}`)

		id := uuidAt(time.Now())
		lock := func() apiResponse {
			return a.ok("n1", "PUT", "kv/b/lock?ttl=1s", `"ann"`, "If-None-Match", "*", "Idempotency-Key", id)
		}
		first := lock()
		time.Sleep(2 * time.Second)
		a.ok("n2", "PUT", "kv/b/lock?ttl=10s", `"bob"`, "If-None-Match", "*")
		if again := lock(); again.Expires != first.Expires {
			t.Errorf("the replay of a lock expires at %s, the lock at %s", again.Expires, first.Expires)
		}
	})
}

// Neither a client with a fast clock nor a busy key makes other clients' first attempts fail, even
// if those spend 100 ms in transit.
func TestFirstAttemptsAreNotRefused(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		take := func(made time.Time) string {
			return a.call("n1", "PATCH", "kv/b/tea", takeOne, "Idempotency-Key", uuidAt(made)).summary()
		}
		var results histogram
		results.add(take(time.Now().Add(30 * time.Second)))
		for range 150 {
			results.add(take(time.Now()))
		}
		results.add(take(time.Now().Add(-100 * time.Millisecond)))
		results.add(take(time.Now().Add(-30 * time.Second)))
		results.wantOnly(t, "200")
	})
}

// All clocks are a day ahead for a moment, and tombstones are collected in that moment.
func TestLocksWorkOnceTheClocksAreRightAgain(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		a.do("puts n1 session 50 one ttl=30m", "clock n1 +24h", "clock n2 +24h", "clock n3 +24h", "wait 10s", "heal", "wait 2s")
		var results histogram
		for i := range 20 {
			results.add(a.call("n1", "PUT", fmt.Sprint("kv/b/", i), "1", "If-None-Match", "*", "Idempotency-Key", uuidAt(time.Now())).summary())
		}
		results.wantOnly(t, "200")
	})
}

func TestConcurrentDecrementsOfOneCounter(t *testing.T) {
	const buyers = 300
	purchases := effort.Pick(2, 6)
	for _, fault := range []string{"wait 0s", "crash n1"} {
		t.Run(fault, func(t *testing.T) {
			withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
				key := a.keyOf("b", "n1")
				a.s.delayPeers("n3", 2*time.Millisecond)
				c := a.client().With(client.Options{Once: true, ReturnValue: true})

				var results, numbers histogram
				var buying sync.WaitGroup
				sold := make(chan struct{}, buyers*purchases)
				for i := range buyers {
					buying.Go(func() {
						for range purchases {
							object, err := c.Prefer(i).Patch(context.Background(), "b", key, []byte(takeOne))
							results.add(summaryOf(err))
							if err == nil {
								numbers.add(string(object.Values[0].Data))
							}
							sold <- struct{}{}
						}
					})
				}
				for range buyers * purchases / 3 {
					<-sold
				}
				a.do(fault)
				buying.Wait()

				results.wantOnly(t, "200")
				assert.Len(t, numbers.counts, buyers*purchases, "%d purchases got %d different numbers", buyers*purchases, len(numbers.counts))
				a.wantValue("n2", "kv/b/"+key, fmt.Sprintf(`{"left":%d}`, -buyers*purchases))
			})
		})
	}
}
