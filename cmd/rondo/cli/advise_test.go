package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// The advice rests on real requests, and each command that it prints puts its choice into use.
func TestAdvise(t *testing.T) {
	t.Parallel()
	f := &fake{url: cluster(t)}
	run := func(args ...string) string {
		t.Helper()
		stdout, stderr, code := rondo(t, f, "", args...)
		require.Equal(t, shell.ExitOK, code, "%v: %s", args, stderr)
		return stdout
	}
	// advise repeats the command while a node is too busy to report its samples in time.
	advise := func(args ...string) string {
		t.Helper()
		deadline := time.Now().Add(time.Minute)
		for {
			text, stderr, code := rondo(t, f, "", append([]string{"advise"}, args...)...)
			if !strings.Contains(text, "are missing: no response") {
				require.Equal(t, shell.ExitOK, code, "%v: %s", args, stderr)
				return text
			}
			if time.Now().After(deadline) {
				t.Fatalf("not all nodes report their samples:\n%s", text)
			}
		}
	}
	choices := func() []api.Choice {
		t.Helper()
		var advice api.Advice
		require.NoError(t, json.Unmarshal([]byte(advise("carts", "-o", "json")), &advice))
		return advice.Buckets[0].Choices
	}

	assert.Regexp(t, "^No samples", advise())
	run("put", "carts", "alice", "1", "--w", "all")
	c, err := client.New(client.Config{Nodes: []string{f.url}})
	require.NoError(t, err)
	defer c.Close()
	for range 500 {
		_, err := c.Get(t.Context(), "carts", "alice")
		require.NoError(t, err)
	}

	text := advise("carts")
	t.Log("\n" + text)
	for _, want := range []string{"None of 500 reads would have been stale", "The cluster has one region", "1 (too few)", "blocks the automatic removal"} {
		assert.Contains(t, text, want)
	}
	assert.Regexp(t, `rondo advise carts\n$`, advise())

	assert.NotContains(t, run("advise", "crats"), "rondo buckets set")

	_, commands, _ := strings.Cut(text, "the bucket's default:\n")
	for command := range strings.Lines(commands) {
		run(strings.Fields(command)[1:]...)
	}
	for _, choice := range choices() {
		if choice.State != api.ChoiceNotApplicable {
			assert.True(t, choice.InUse, "after running the commands: %+v", choice)
			assert.Empty(t, choice.Command, "after running the commands: %+v", choice)
		}
	}

	run("buckets", "set", "locks", "--consistency", "linearizable")
	text = run("advise", "locks")
	assert.Equal(t, 1, strings.Count(text, "always uses a majority"), "for a linearizable bucket:\n%s", text)
}

func TestStatusShowsLagAndStaleness(t *testing.T) {
	cluster := &api.Cluster{
		Regions: []api.Region{{Name: "eu"}, {Name: "us"}},
		Members: []api.Member{{Name: "n1", ID: "1", Region: "eu"}, {Name: "n2", ID: "2", Region: "eu"}, {Name: "n3", ID: "3", Region: "us"}, {Name: "idle", ID: "4", Region: "us"}},
	}
	history := &api.History{Nodes: []api.NodeHistory{
		{ID: "1", LagMS: 0.5, Now: &api.HistoryPoint{Reads: 300, Samples: 3000}},
		{ID: "2", LagMS: 20, Now: &api.HistoryPoint{Reads: 100, Samples: 8, StaleShare: 0.25}},
		{ID: "3", LagMS: 61_000, Error: "it is down"},
		{ID: "4", Now: &api.HistoryPoint{}},
	}}
	const want = `
LAST 10 SECONDS  REPLICATION LAG  STALE AT R=ONE
n1               500µs            about 0 % of 3,000 samples
n2               20ms             about 25 % of 8 samples
n3               1m1s             -
region eu        20ms             about 6.2 % of 3,008 samples
region us        1m1s             -
`
	if got := shell.AlignAndWrap(consistencyText(summarizeConsistency(cluster, history)), 0); got != want {
		t.Errorf("got:%s\nwant:%s", got, want)
	}
}
