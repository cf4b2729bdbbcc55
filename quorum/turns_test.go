package quorum

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
)

func TestTurnDelaysOtherWrites(t *testing.T) {
	const holdTime = 100 * time.Millisecond
	for _, test := range []struct {
		name    string
		end     *WriteOptions // nil if the turn is abandoned
		timeout time.Duration // of the other write
		delay   time.Duration
	}{
		{"until its write", &WriteOptions{EmptyContext: true}, time.Minute, holdTime},
		{"until its barrier", &WriteOptions{Barrier: true}, time.Minute, holdTime},
		{"until it expires", nil, time.Minute, maxTurnDuration},
		{"for half of their time", nil, 4 * holdTime, 2 * holdTime},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, key := newLinear(t, 3)
				defer c.close()
				leader := c.owners(key)[0].coordinator
				holder := c.owners(key)[1].coordinator
				turn := NewTurn()
				_, err := holder.Get(t.Context(), key, ReadOptions{Turn: turn})
				require.NoError(t, err)
				if test.end != nil {
					test.end.Turn = turn
					time.AfterFunc(holdTime, func() {
						_, err := holder.Put(t.Context(), key, request.Value{Delete: true}, *test.end)
						assert.NoError(t, err, "end the turn")
					})
				}

				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				start := time.Now()
				_, err = leader.Put(ctx, key, text("other"), WriteOptions{})
				require.NoError(t, err)
				if delay := time.Since(start); delay != test.delay {
					t.Errorf("the other write took %v, want %v", delay, test.delay)
				}
				time.Sleep(maxTurnDuration)
				synctest.Wait()
				if left := len(leader.turns.queues); left != 0 {
					t.Errorf("%d queues are left, want 0", left)
				}
			})
		})
	}
}
