package quorum

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
)

func TestTurnDelaysOtherWrites(t *testing.T) {
	const holdTime = 100 * time.Millisecond
	for _, test := range []struct {
		name  string
		end   *WriteOptions // nil if the turn is abandoned
		delay time.Duration
	}{
		{"until its write", &WriteOptions{EmptyContext: true}, holdTime},
		{"until its barrier", &WriteOptions{Barrier: true}, holdTime},
		{"until it expires", nil, maxTurnDuration},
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

				start := time.Now()
				_, err = leader.Put(t.Context(), key, text("other"), WriteOptions{})
				require.NoError(t, err)
				if delay := time.Since(start); delay != test.delay {
					t.Errorf("the other write took %v, want %v", delay, test.delay)
				}
				time.Sleep(maxTurnDuration)
				synctest.Wait()
				if left := len(leader.lockQueues.queues); left != 0 {
					t.Errorf("%d queues are left, want 0", left)
				}
			})
		})
	}
}

func TestWriteGivesUpDuringATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		node := c.owners(key)[1].coordinator
		_, err := node.Get(t.Context(), key, ReadOptions{Turn: NewTurn()})
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), maxTurnDuration/2)
		defer cancel()
		_, err = node.Put(ctx, key, text("other"), WriteOptions{})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeContention).Outcome)
	})
}
