package node

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// docs/metrics.md names every metric that a node serves, with its kind and its help text, and no
// other.
func TestMetricsAreDocumented(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	doc, err := os.ReadFile("../docs/metrics.md")
	require.NoError(t, err)
	documented := map[string]string{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(rondo_[a-z_]+)` \\| ([a-z]+) \\| (.*) \\|$").
		FindAllStringSubmatch(string(doc), -1) {
		documented[m[1]] = m[2] + " " + m[3]
	}
	c.do("PUT", c.url("n1")+"/v1/buckets/b", keepChanges)
	c.do("PUT", c.url("n1")+"/v1/buckets/past", `{"keep_history":"1h"}`)
	c.do("GET", c.url("n1")+"/v1/kv/b/missing", "")
	for range 10 {
		c.do("PUT", c.url("n1")+"/v1/kv/b/k", "1")
		c.do("GET", c.url("n1")+"/v1/kv/b/k", "")
	}
	if status, _, body := c.do("PUT", c.url("n1")+"/v1/cluster/backup", `{"ended":"2026-12-01T02:00:00Z"}`); status != 200 {
		t.Fatalf("record a backup: got %d %s, want status 200", status, body)
	}
	status, _, body := c.do("GET", c.url("n1")+"/metrics", "")
	require.Equal(t, 200, status, "/metrics")
	help, served := map[string]string{}, map[string]string{}
	for line := range strings.SplitSeq(string(body), "\n") {
		if rest, ok := strings.CutPrefix(line, "# HELP rondo_"); ok {
			name, text, _ := strings.Cut(rest, " ")
			help["rondo_"+name] = text
		}
		if rest, ok := strings.CutPrefix(line, "# TYPE rondo_"); ok {
			name, kind, _ := strings.Cut(rest, " ")
			served["rondo_"+name] = kind
		}
	}
	require.GreaterOrEqual(t, len(served), 40, "only %d metrics are served", len(served))
	for name, kind := range served {
		if got, want := documented[name], kind+" "+help[name]; got != want {
			t.Errorf("docs/metrics.md says of %s %q, /metrics %q", name, got, want)
		}
	}
	// These have no samples in a small, healthy cluster.
	quiet := map[string]bool{
		"rondo_impaired":             true,
		"rondo_leveldb_level_bytes":  true,
		"rondo_leveldb_level_tables": true, "rondo_http_certificate_expiry_seconds": true,
		"rondo_auto_removal_seconds": true, "rondo_lagging_peer_seconds": true,
		"rondo_log_dropped_lines_total": true, "rondo_log_write_errors_total": true, // only under "rondo serve"
		"rondo_backup_interval_seconds": true, // only with a schedule
	}
	for name := range documented {
		if served[name] == "" && !quiet[name] {
			t.Errorf("docs/metrics.md names %s, which is not served", name)
		}
	}
}

// The tables of docs/metrics.md are generated from the definitions. With -rewrite, the test updates
// the page.
func TestMetricsPage(t *testing.T) {
	const path = "../docs/metrics.md"
	const tableHeader = "| metric | type | description |\n| --- | --- | --- |\n"
	current, err := os.ReadFile(path)
	require.NoError(t, err)
	rows := map[string]string{} // by section
	for _, d := range newMetrics(nil).Definitions() {
		rows[string(d.Section)] += fmt.Sprintf("| `%s` | %s | %s |\n", d.Name, d.Kind, d.Help)
	}

	// A section's table comes last in it.
	sections := strings.Split(string(current), "\n## ")
	for i, section := range sections {
		title, _, _ := strings.Cut(section, "\n")
		if prose, _, hasTable := strings.Cut(section, tableHeader); hasTable {
			sections[i] = prose + tableHeader + rows[title]
			delete(rows, title)
		}
	}
	for title := range rows {
		t.Errorf("%s has no section %q with a table", path, title)
	}

	generated := strings.Join(sections, "\n## ")
	switch {
	case generated == string(current):
	case *rewrite:
		require.NoError(t, os.WriteFile(path, []byte(generated), 0o644))
	default:
		t.Errorf("%s is out of date: run go test ./node -run TestMetricsPage -rewrite", path)
	}
}

// The metrics of a ring change always exist, and describe the local node.
func TestRingMetrics(t *testing.T) {
	self, other := strings.Repeat("a", 32), strings.Repeat("b", 32)
	members := []ring.Member{
		{ID: ring.NodeID(self), Name: "n1", Weight: 1}, {ID: ring.NodeID(other), Name: "n2", Weight: 1},
	}
	stable, err := ring.NewLayout("cluster", 16, members[:1])
	require.NoError(t, err)
	changing, err := stable.BeginChange(members, nil)
	require.NoError(t, err)
	for _, c := range []struct {
		layout *ring.Layout
		change *api.RingProgress
		want   string
	}{
		{nil, nil, "[0 0 0 0 0 0 0 0 0 0]"},
		{stable, nil, "[0 0 0 0 0 0 0 0 0 0]"},
		{changing, &api.RingProgress{
			SinceS: 3.5, Limit: 4096, WaitsFor: []string{"n2: 5 partitions"},
			Nodes: []api.NodeProgress{
				{ID: other, ReplicaGroupsLeft: 99, Received: 99},
				{ID: self, ReplicaGroupsLeft: 5, Received: 700, CleanupReplicaGroups: 2, Acked: 11, Synced: 12, Retired: 13},
			},
		}, "[1 3.5 5 700 4096 2 11 12 13 1]"},
	} {
		var got []string
		sendRingMetrics(func(_ string, value any, _ ...string) {
			if phase, ok := value.(ring.Phase); ok {
				value = int(phase)
			}
			got = append(got, fmt.Sprint(value))
		}, c.layout, c.change, ring.NodeID(self))
		if fmt.Sprint(got) != c.want {
			t.Errorf("%+v: got %v, want %s", c.change, got, c.want)
		}
	}
}

// If a repair or a scrub has never completed, its age is the uptime, so that alerts still fire.
func TestRepairLagWithoutHistory(t *testing.T) {
	repairMetrics.Send(func(name string, value any, _ ...string) {
		if name == "rondo_repair_lag_seconds" || name == "rondo_scrub_age_seconds" {
			assert.Equal(t, 90.0, value, name)
		}
	}, repairState{Repair: api.Repair{NeverInSync: 3}, uptime: 90 * time.Second})
}
