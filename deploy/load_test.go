//go:build system

package deploy_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// changeTime is the timeout for a ring change, including the cleanup of the old replicas.
const changeTime = 2 * time.Minute

// settled waits until exactly these nodes own the ring, all of them know it, and no work is
// pending.
func settled(t *testing.T, all []inspect.Node) {
	t.Helper()
	var names []string
	for _, n := range all {
		names = append(names, n.Name)
	}
	err := poll.WaitContext(t.Context(), changeTime, 100*time.Millisecond, func(ctx context.Context) error {
		_, err := inspect.Settled(ctx, all, names...)
		return err
	})
	require.NoError(t, err, "waiting for the ring to settle")
}

// load is a continuous read and write workload that records its history.
type load struct {
	t     *testing.T
	v     *verify.Verifier
	stop  context.CancelFunc
	ended chan error
}

func newLoad(t *testing.T, nodes []inspect.Node) *load {
	t.Helper()
	config := verify.Config{Clients: 6, Pace: 20 * time.Millisecond, Seed: 1}
	for _, n := range nodes {
		config.Nodes, config.Names = append(config.Nodes, n.URL), append(config.Names, n.Name)
		if n.As != nil {
			config.Client = *n.As
		}
	}
	v, err := verify.New(config)
	require.NoError(t, err)
	t.Cleanup(v.Close)
	require.NoError(t, v.Prepare(t.Context()))
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{t, v, cancel, make(chan error, 1)}
	go func() { l.ended <- v.GenerateLoad(ctx) }()
	return l
}

// finish stops the clients and checks that no guarantee was violated. It allows a given share of
// the requests to fail, or the few that were in flight when a node was killed.
func (l *load) finish(oneIn int) {
	l.t.Helper()
	l.stop()
	require.NoError(l.t, <-l.ended)
	failed := 0
	history := l.v.History()
	for _, o := range history {
		if !o.WasServed() {
			failed++
		}
	}
	result, err := l.v.Finish(l.t.Context())
	require.NoError(l.t, err)
	l.t.Logf("%s: %d of %d requests failed; %s", result.Verdict(), failed, len(history), result.Report)
	if got, want := result.Verdict(), "PASS"; got != want {
		for _, e := range result.Events {
			l.t.Log(e)
		}
		l.t.Errorf("verdict: got %q, want %q", got, want)
	}
	assert.LessOrEqual(l.t, failed, max(len(history)/oneIn, 6), "failed requests, of %d", len(history))
}
