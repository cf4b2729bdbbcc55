package node

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

const (
	alertRulesFile = "../deploy/prometheus/rules.yaml"
	dashboardFile  = "../deploy/grafana/rondo.json"

	scrapeInterval = 30 * time.Second
	// situationLength lets the previous situation leave the five-minute windows of the alerts.
	situationLength = 7 * time.Minute
)

// The titles of the dashboard's tiles.
const (
	nodesDownTile  = "Nodes down"
	requestsTile   = "Requests per second"
	failuresTile   = "Quorum failures per second"
	rejectionsTile = "Rejections per second"
	latencyTile    = "p99 latency"
	hintsTile      = "Pending hints"
)

// tileRange is the range of values that a tile may show. nil means that it must show no data.
type tileRange struct{ low, high float64 }

// situation is a state of the cluster, and what monitoring must say at its end.
type situation struct {
	name    string
	begin   func(a *apiTest)      // may be nil
	traffic func(a *apiTest)      // runs before each scrape
	tiles   map[string]*tileRange // those that differ from a healthy cluster's
	firing  []string
	pending []string // alerts that would fire if the situation lasted longer
}

var healthyTiles = map[string]*tileRange{
	nodesDownTile:  {0, 0},
	requestsTile:   {0.9, 1.1},
	failuresTile:   {0, 0},
	rejectionsTile: {0, 0},
	latencyTile:    {0, 0.5},
	hintsTile:      {0, 0},
}

// situations returns what happens to one cluster of three nodes, in order.
func situations() []situation {
	script := func(lines ...string) func(*apiTest) {
		return func(a *apiTest) { a.do(lines...) }
	}
	some := &tileRange{1, math.Inf(1)}
	return []situation{
		{name: "healthy", traffic: readAndWrite},
		{name: "client errors only", traffic: makeClientErrors},
		{
			name:    "read-only",
			begin:   func(a *apiTest) { a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"forgotten"}`) },
			traffic: readAndWrite,
			tiles:   map[string]*tileRange{rejectionsTile: {0.4, 0.6}},
			pending: []string{"RondoReadOnly"},
		},
		{
			name: "overloaded",
			begin: func(a *apiTest) {
				a.ok("n1", http.MethodDelete, "cluster/read-only", "")
				a.s.delayPeers("n1", 20*time.Millisecond)
			},
			traffic: exceedRequestLimit,
			tiles:   map[string]*tileRange{requestsTile: {35, 38}, rejectionsTile: some},
			firing:  []string{"RondoOverloaded"},
		},
		{
			name:    "one node cut off",
			begin:   script("split n1 n2 / n3"),
			traffic: readAndWrite,
			tiles:   map[string]*tileRange{nodesDownTile: {1, 1}, hintsTile: some},
			firing:  []string{"RondoNodeCutOff"},
		},
		{
			name:    "one node down",
			begin:   script("crash n3"),
			traffic: readAndWrite,
			tiles:   map[string]*tileRange{nodesDownTile: {1, 1}, hintsTile: some},
			firing:  []string{"RondoNodeDown"},
		},
		{
			name:    "two nodes down",
			begin:   script("crash n2"),
			traffic: readAndWrite,
			tiles:   map[string]*tileRange{nodesDownTile: {2, 2}, failuresTile: {0.9, 1.1}, hintsTile: some},
			firing:  []string{"RondoNodeDown", "RondoMajorityDown", "RondoRequestsFail"},
		},
		{
			name:    "all down",
			begin:   script("crash n1"),
			traffic: readAndWrite,
			tiles: map[string]*tileRange{
				nodesDownTile:  {3, 3},
				requestsTile:   nil,
				failuresTile:   nil,
				rejectionsTile: nil,
				latencyTile:    nil,
				hintsTile:      nil,
			},
			firing: []string{"RondoNodeDown", "RondoClusterDown"},
		},
		{
			name:    "recovered",
			begin:   func(a *apiTest) { require.NoError(a.t, a.s.endFaults()) },
			traffic: readAndWrite,
		},
	}
}

// readAndWrite sends 30 requests, which is one per second of a scrape interval. They may fail.
func readAndWrite(a *apiTest) {
	var clients sync.WaitGroup
	for i := range 15 {
		clients.Go(func() {
			a.call("n1", http.MethodPut, fmt.Sprint("kv/carts/", i), "1")
			a.call("n1", http.MethodGet, fmt.Sprint("kv/carts/", i), "")
		})
	}
	clients.Wait()
}

// makeClientErrors sends 30 requests that fail through no fault of the cluster.
func makeClientErrors(a *apiTest) {
	for range 10 {
		assert.Equal(a.t, "precondition_failed", a.call("n1", http.MethodPut, "kv/locks/held", "1", "If-None-Match", "*").Code)
		assert.Equal(a.t, "key_not_found", a.call("n1", http.MethodGet, "kv/carts/missing", "").Code)
		assert.Equal(a.t, "invalid_argument", a.call("n1", http.MethodGet, "kv/carts/1?r=7", "").Code)
	}
}

// exceedRequestLimit sends more requests at once than a node admits.
func exceedRequestLimit(a *apiTest) {
	var clients sync.WaitGroup
	for range 1100 {
		clients.Go(func() { a.call("n1", http.MethodGet, "kv/carts/1", "") })
	}
	clients.Wait()
}

// The shipped alerts and the dashboard's tiles tell the truth in each situation. Nodes are scraped in
// virtual time, and Prometheus's promtool evaluates the unchanged rules and queries on those samples.
func TestMonitoringTellsTheTruth(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		effort.Missing(t, "there is no promtool; Debian has it in the package prometheus")
	}
	rules, err := os.ReadFile(alertRulesFile)
	require.NoError(t, err)
	dashboard, err := os.ReadFile(dashboardFile)
	require.NoError(t, err)
	queries := tileQueries(t, dashboard)

	var scrapes []map[string]string
	var checks []promtoolCheck
	simulatedAPI(t, func(a *apiTest) {
		a.do("cluster 3")
		a.createBucket("locks", linearizableSettings)
		a.ok("n1", http.MethodPut, "kv/locks/held", "1")
		a.ok("n1", http.MethodPut, "cluster/backup", fmt.Sprintf(`{"ended":%q}`, time.Now().Format(time.RFC3339)))
		ticker := time.NewTicker(scrapeInterval)
		defer ticker.Stop()
		for _, s := range situations() {
			if s.begin != nil {
				s.begin(a)
			}
			for range situationLength / scrapeInterval {
				s.traffic(a)
				<-ticker.C
				scrapes = append(scrapes, a.scrapeAll())
			}
			checks = append(checks, s.checks(queries, time.Duration(len(scrapes)-1)*scrapeInterval)...)
		}
	})

	testFile, err := json.Marshal(map[string]any{ // JSON is valid YAML
		"rule_files":          []string{"rules.yaml"},
		"evaluation_interval": scrapeInterval.String(),
		"tests": []any{map[string]any{
			"interval":         scrapeInterval.String(),
			"input_series":     promtoolSeries(scrapes),
			"promql_expr_test": checks,
		}},
	})
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), promtool, "test", "rules", "test.yaml")
	cmd.Dir = t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, "rules.yaml"), rules, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, "test.yaml"), testFile, 0o600))
	output, err := cmd.CombinedOutput()
	assert.NoError(t, err, "%s", output)
}

// tileQueries returns the query of each tile by title, as Grafana sends it for all nodes.
func tileQueries(t *testing.T, dashboard []byte) map[string]string {
	var board struct {
		Panels []struct {
			Type    string
			Title   string
			Targets []struct {
				Expr    string
				Instant bool
			}
		}
	}
	require.NoError(t, json.Unmarshal(dashboard, &board))
	variables := strings.NewReplacer("$instance", ".*", "$__rate_interval", "2m")
	queries := map[string]string{}
	for _, panel := range board.Panels {
		if panel.Type != "stat" {
			continue
		}
		require.Len(t, panel.Targets, 1, panel.Title)
		assert.True(t, panel.Targets[0].Instant, "with a range query, %q keeps its last value during an outage", panel.Title)
		queries[panel.Title] = variables.Replace(panel.Targets[0].Expr)
	}
	require.Equal(t, slices.Sorted(maps.Keys(healthyTiles)), slices.Sorted(maps.Keys(queries)))
	return queries
}

// scrapeAll returns the value of each of Rondo's series on all nodes. Like Prometheus, it adds the labels
// of the target, and the series "up".
func (a *apiTest) scrapeAll() map[string]string {
	samples := map[string]string{}
	for _, h := range a.s.hosts {
		target := fmt.Sprintf(`job="rondo",instance=%q`, h.name)
		response := a.callPath(h.name, http.MethodGet, "/metrics", "")
		if response.Status != http.StatusOK {
			samples["up{"+target+"}"] = "0"
			continue
		}
		samples["up{"+target+"}"] = "1"
		for line := range strings.SplitSeq(response.Body, "\n") {
			if !strings.HasPrefix(line, "rondo_") {
				continue
			}
			space := strings.LastIndex(line, " ")
			name, labels, _ := strings.Cut(strings.TrimSuffix(line[:space], "}"), "{")
			samples[name+"{"+target+","+labels+"}"] = line[space+1:]
		}
	}
	return samples
}

// promtoolSeries converts scrapes to promtool's input. A series is stale wherever a scrape lacks it.
func promtoolSeries(scrapes []map[string]string) []map[string]string {
	values := map[string][]string{}
	for i, scrape := range scrapes {
		for series, value := range scrape {
			if values[series] == nil {
				values[series] = slices.Repeat([]string{"stale"}, len(scrapes))
			}
			values[series][i] = value
		}
	}
	var input []map[string]string
	for series := range values {
		input = append(input, map[string]string{"series": series, "values": strings.Join(values[series], " ")})
	}
	return input
}

// promtoolCheck is a query and its expected result.
type promtoolCheck struct {
	Query string           `json:"expr"`
	At    string           `json:"eval_time"`
	Want  []promtoolSample `json:"exp_samples"`
}

type promtoolSample struct {
	Labels string  `json:"labels"`
	Value  float64 `json:"value"`
}

// checks returns the checks of all alerts and tiles. Each query begins with a comment, which promtool
// prints if it fails.
func (s situation) checks(queries map[string]string, at time.Duration) []promtoolCheck {
	alerts := promtoolCheck{Query: "# " + s.name + "\ngroup by (alertname, alertstate) (ALERTS)", At: at.String()}
	for state, names := range map[string][]string{"firing": s.firing, "pending": s.pending} {
		for _, name := range names {
			alerts.Want = append(alerts.Want, promtoolSample{fmt.Sprintf("{alertname=%q,alertstate=%q}", name, state), 1})
		}
	}
	checks := []promtoolCheck{alerts}

	tiles := maps.Clone(healthyTiles)
	maps.Copy(tiles, s.tiles)
	for title, want := range tiles {
		// The query must return nothing. Otherwise it returns the wrong value, or NaN for a missing one.
		query := queries[title]
		if want != nil {
			query = fmt.Sprintf("((%[1]s) or vector(NaN)) unless (%[1]s) >= %[2]v <= %[3]v", query, want.low, want.high)
		}
		checks = append(checks, promtoolCheck{Query: fmt.Sprintf("# %s: %s\n%s", s.name, title, query), At: at.String()})
	}
	return checks
}
