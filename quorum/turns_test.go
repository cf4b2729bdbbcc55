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
	"github.com/rondodb/rondo/ring"
)

func TestTurnDelaysOtherWrites(t *testing.T) {
	const holdTime = 100 * time.Millisecond
	write := func(c *Coordinator, ctx context.Context, key ring.Key, turn Turn) error {
		_, err := c.PutInTurn(ctx, key, turn, request.Value{Delete: true}, WriteOptions{EmptyContext: true})
		return err
	}
	for _, test := range []struct {
		name  string
		end   func(*Coordinator, context.Context, ring.Key, Turn) error // nil if the turn is abandoned
		delay time.Duration
	}{
		{"until its write", write, holdTime},
		{"until EndTurn", (*Coordinator).EndTurn, holdTime},
		{"until it expires", nil, maxTurnDuration},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, key := newLinear(t, 3)
				defer c.close()
				leader := c.owners(key)[0].coordinator
				holder := c.owners(key)[1].coordinator
				_, turn, err := holder.BeginTurn(t.Context(), key)
				require.NoError(t, err)
				if test.end != nil {
					time.AfterFunc(holdTime, func() {
						assert.NoError(t, test.end(holder, t.Context(), key, turn), "end the turn")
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
				if left := len(leader.linearizable.lockQueues.queues); left != 0 {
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
		_, _, err := node.BeginTurn(t.Context(), key)
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), maxTurnDuration/2)
		defer cancel()
		_, err = node.Put(ctx, key, text("other"), WriteOptions{})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeContention).Outcome)
	})
}

func TestEndTurnKeepsTheValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		node := c.owners(key)[1].coordinator
		_, err := node.Put(t.Context(), key, text("old"), WriteOptions{})
		require.NoError(t, err)

		_, turn, err := node.BeginTurn(t.Context(), key)
		require.NoError(t, err)
		require.NoError(t, node.EndTurn(t.Context(), key, turn))
		allShow(t, c, key, "old")
	})
}
