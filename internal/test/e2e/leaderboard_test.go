//go:build system

package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// TestLeaderboard checks that an index ranks counters by their totals, after concurrent additions during
// which a node was killed and restarted.
func TestLeaderboard(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	status, body, err := request(t.Context(), "PUT", nodes[0].url+"/v1/buckets/players", strings.NewReader(`{"resolve":"merge","index":["score"]}`), nil)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, status, "%s", body)

	acknowledged, unknown := addScoresDuringRestart(t, nodes)
	eventually(t, time.Minute, func(ctx context.Context) error {
		return errors.Join(inspect.NoHints(ctx, adminAPIs(nodes...)), inspect.Equal(ctx, adminAPIs(nodes...)))
	})

	get := func(p *process, path string, into any) {
		status, body, err := request(t.Context(), "GET", p.url+"/v1/kv/players"+path, nil, nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, status, "%s", body)
		require.NoError(t, json.Unmarshal(body, into))
	}

	// Query before reading any key, so that read repair cannot help the index.
	rankedScore := acknowledged["player15"]
	answers := make([]struct {
		Keys  []string
		Count int
	}, len(nodes))
	for i, p := range nodes {
		get(p, "?by=score&reverse=true&limit=10", &answers[i])
		get(p, fmt.Sprintf("?by=score&from=%d&count=true", rankedScore+1), &answers[i])
	}

	// Only the keys can tell which additions with an unknown outcome were applied.
	scores := map[string]int{}
	ahead := 0
	for player, points := range acknowledged {
		var value struct{ Score int }
		get(nodes[0], "/"+player+"?raw=true", &value)
		assert.GreaterOrEqual(t, value.Score, points, player)
		assert.LessOrEqual(t, value.Score, points+unknown[player], player)
		scores[player] = value.Score
		if value.Score > rankedScore {
			ahead++
		}
	}
	ranking := slices.SortedFunc(maps.Keys(scores), func(a, b string) int {
		return cmp.Or(scores[b]-scores[a], cmp.Compare(b, a))
	})
	for i, p := range nodes {
		assert.Equal(t, ranking[:10], answers[i].Keys, "top ten through %s, of %v", p.Name, scores)
		assert.Equal(t, ahead, answers[i].Count, "scores above %d through %s, of %v", rankedScore, p.Name, scores)
	}
}

// addScoresDuringRestart sends 400 additions for 30 players, and returns their points by outcome. One of
// the three nodes is killed with requests in flight, and misses all additions of some players.
func addScoresDuringRestart(t *testing.T, nodes []*process) (acknowledged, unknown map[string]int) {
	const (
		additions = 400
		players   = 30
	)
	var clients []*client.Client
	for _, p := range nodes {
		c, err := client.New(client.Config{Nodes: []string{p.url}})
		require.NoError(t, err)
		t.Cleanup(c.Close)
		clients = append(clients, c)
	}

	acknowledged = map[string]int{}
	unknown = map[string]int{}
	var mu sync.Mutex
	var writers errgroup.Group
	writers.SetLimit(8)
	through := clients
	for i := range additions {
		switch i {
		case additions / 3:
			nodes[2].kill()
			through = clients[:2]
		case additions * 2 / 3:
			nodes[2].start()
			nodes[2].waitReady(30 * time.Second)
			through = clients
		}
		c := through[i%len(through)]
		player := fmt.Sprint("player", i*players/additions) // consecutive additions race on different nodes
		points := 1 + i*i%97
		writers.Go(func() error {
			_, err := c.Patch(t.Context(), "players", player, fmt.Appendf(nil, `{"score":{"$add":%d}}`, points))
			problem, _ := errors.AsType[*client.Error](err)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				acknowledged[player] += points
			case !client.IsTemporary(err):
				return err
			case problem.Outcome != api.NotApplied: // a retry could add the points twice
				unknown[player] += points
			}
			return nil
		})
	}
	require.NoError(t, writers.Wait())
	require.Len(t, acknowledged, players)
	t.Logf("points with an unknown outcome: %v", unknown)
	return acknowledged, unknown
}
