package peer

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/ring"
)

// secretLine is a line of a secret file.
func secretLine(n int) string { return fmt.Sprintf("%064x\n", n) }

// newSecret returns a secret with these lines.
func newSecret(t testing.TB, lines ...int) *secret.Secret {
	t.Helper()
	s, err := secret.New([]byte(textOf(lines)))
	require.NoError(t, err)
	return s
}

func textOf(lines []int) (text string) {
	for _, n := range lines {
		text += secretLine(n)
	}
	return text
}

// Only nodes that know the secret can call each other, each under its own id, unless both are open.
func TestSecured(t *testing.T) {
	none := (*secret.Identity)(nil)
	a := func(line int, open bool) *secret.Identity {
		return newSecret(t, line).Identity(string(idA), open)
	}
	b := func(line int, open bool) *secret.Identity {
		return newSecret(t, line).Identity(string(idB), open)
	}
	for _, c := range []struct {
		name           string
		client, server *secret.Identity
		want           string // "" = calls succeed
	}{
		{"both know it", a(1, false), b(1, false), ""},
		{"another secret", a(1, false), b(2, false), "another cluster secret"},
		{"only the client has one", a(1, false), none, "secure the connection"},
		{"only the server has one", none, b(1, false), "--secret-file"},
		{"only the client has one, and is open", a(1, true), none, ""},
		{"only the server has one, and is open", none, b(1, true), ""},
		{"one of both is open", a(1, true), b(1, false), ""},
		{"one of both is open, with another secret", a(2, true), b(1, false), "--secret-file"},
		{"a client under a false id", b(1, false), b(1, false), "has authenticated as node " +
			string(idB)},
		{"a server under a false id", a(1, false), a(1, false), "has authenticated as node " +
			string(idA)},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := openServer(t, &handler{}, func(config *Config) {
				if c.server != none {
					config.Identity = c.server
				}
			})
			client := openClient(t, server.Addr().String(), func(config *Config) {
				if c.client != none {
					config.Identity = c.client
				}
			})
			err := write(within(t, 5*time.Second), client, someKey, []byte("x"))
			if c.want == "" {
				assert.NoError(t, err)
				return
			}
			failed(t, err, OutcomeUnreachable, true)
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// The secret is replaced in three steps while calls are made. None fails, also none that is under
// way for seconds.
func TestRotation(t *testing.T) {
	secrets := map[ring.NodeID]*secret.Secret{idA: newSecret(t, 1), idB: newSecret(t, 1)}
	h := &handler{
		call: func(ctx context.Context, _ ring.NodeID, _ uint64, _ Op, _ []byte) ([]byte, error) {
			select {
			case <-time.After(3 * time.Second):
			case <-ctx.Done():
			}
			return nil, ctx.Err()
		},
	}
	bubble(t, h, func(c *Config) {
		c.Identity = secrets[c.Self].Identity(string(c.Self), false)
	}, func(t *testing.T, _ *pipes, server *Server, client *Client) {
		var calls sync.WaitGroup
		ctx, stop := context.WithCancel(context.Background())
		defer calls.Wait()
		defer stop()
		large := make([]byte, 2*LargePayload)
		for _, call := range []func() error{
			func() error { return write(within(t, time.Second), client, someKey, nil) },
			func() error { return write(within(t, time.Second), client, someKey, large) },
			func() error {
				_, err := client.Call(within(t, 4*time.Second), idB, 1, OpControl, nil)
				return err
			},
		} {
			calls.Go(func() {
				for ctx.Err() == nil {
					assert.NoError(t, call())
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		time.Sleep(time.Second) // the first connections are made
		for _, step := range [][]int{{1}, {1, 2}, {2, 1}, {2}} {
			for _, id := range []ring.NodeID{idB, idA} {
				before := client.Stats()
				require.NoError(t, secrets[id].Replace([]byte(textOf(step))))
				time.Sleep(12 * time.Second)
				moved := id == idA && len(step) == 2 && step[0] == 2
				if now := client.Stats(); (now[0].Connects > before[0].Connects) != moved {
					t.Errorf("%s has lines %v: got %d connects, previously %d, want an increase: %v",
						id, step, now[0].Connects, before[0].Connects, moved)
				}
			}
		}
		if got := connections(server); got != 2 {
			t.Errorf("%d connections are left, want 2", got)
		}
	})
}

// A node that no longer knows the secret is cut off, even if it has connections and never lets go.
func TestSecretRevoked(t *testing.T) {
	for _, changed := range []ring.NodeID{idA, idB} {
		secrets := map[ring.NodeID]*secret.Secret{idA: newSecret(t, 1), idB: newSecret(t, 1)}
		h := &handler{call: func(
			ctx context.Context, _ ring.NodeID, _ uint64, _ Op, _ []byte,
		) ([]byte, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		bubble(t, h, func(c *Config) {
			c.Identity = secrets[c.Self].Identity(string(c.Self), false)
		}, func(t *testing.T, _ *pipes, _ *Server, client *Client) {
			require.NoError(t, write(within(t, time.Second), client, someKey, nil))
			require.NoError(t, secrets[changed].Replace([]byte(secretLine(2))))
			took, err := timed(func() error {
				_, err := client.Call(within(t, time.Minute), idB, 1, OpControl, nil)
				return err
			})
			failed(t, err, OutcomeError, false)
			between(t, "the last call", took, replaceGracePeriod, 2*replaceGracePeriod+2*time.Second)
			err = write(within(t, time.Second), client, someKey, nil)
			assert.ErrorIs(t, err, secret.ErrWrongSecret)
		})
	}
}
