package peer

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/ring"
)

// holdPolls holds each long poll until its context ends, and responds to other calls at once.
func holdPolls(ctx context.Context, _ ring.NodeID, _ uint64, op Op, _ []byte) ([]byte, error) {
	if op == OpChanges {
		<-ctx.Done()
	}
	return nil, nil
}

// startLongPolls sends long polls, and returns the channel that receives their results.
func startLongPolls(t *testing.T, client *Client, count int) chan error {
	results := make(chan error, count)
	ctx := within(t, time.Minute)
	for range count {
		go func() {
			_, err := client.Call(ctx, idB, 1, OpChanges, nil)
			results <- err
		}()
	}
	synctest.Wait()
	return results
}

func TestLongPollsAreBoundedAndTakeNoWorker(t *testing.T) {
	bubble(t, &handler{call: holdPolls}, func(*Config) {}, func(t *testing.T, _ *pipes, server *Server, client *Client) {
		results := startLongPolls(t, client, maxLongPolls+1)
		failed(t, <-results, OutcomeOverloaded, true)
		_, err := client.Call(within(t, time.Second), idB, 1, OpControl, nil)
		assert.NoError(t, err, "a call beside long polls")

		synctest.Wait() // the response can arrive before the writer has counted the request's bytes
		before := client.Stats()[0]
		time.Sleep((pingAfter + idlePingInterval) / 2)
		after := client.Stats()[0]
		assert.Equal(t, before.BytesOut, after.BytesOut, "long polls count as stalled calls")
		assert.Zero(t, after.InFlight, "long polls count as stalled calls")
		if client.sweepingFast.Load() {
			t.Error("long polls keep the sweeper at its fast interval")
		}

		began := time.Now()
		closing(t, server)
		if took := time.Since(began); took > 0 {
			t.Errorf("long polls delayed Close by %v, want 0s", took)
		}
		for range maxLongPolls {
			require.NoError(t, <-results, "a long poll got no response at Close")
		}
	})
}

func TestLongPollsDoNotDelayRotation(t *testing.T) {
	secrets := map[ring.NodeID]*secret.Secret{idA: newSecret(t, 1, 2), idB: newSecret(t, 1, 2)}
	bubble(t, &handler{call: holdPolls}, func(c *Config) {
		c.Identity = secrets[c.Self].Identity(string(c.Self), false)
	}, func(t *testing.T, _ *pipes, _ *Server, client *Client) {
		results := startLongPolls(t, client, 1)
		require.NoError(t, secrets[idA].Replace([]byte(textOf([]int{2, 1}))))
		began := time.Now()
		failed(t, <-results, OutcomeError, false)
		assert.LessOrEqual(t, time.Since(began), 3*slowSweepInterval, "time until the old connection is closed")
	})
}
