package httpapi

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum"
)

// Metrics are exported, follow the Prometheus conventions, have help texts, and count correctly.
func TestMetrics(t *testing.T) {
	url, s := serve(t, newReplica(t), nil)
	m := s.config.Metrics
	for range 3 {
		m.PeerCall("11111111111111111111111111111111", "read", "ok", 2*time.Millisecond)
	}
	m.Quorum("read", "")
	m.Quorum("write", api.CodeQuorumTimeout)
	m.Event(quorum.EventConflict, 4)
	m.Event(quorum.EventReadRepair, 2)
	m.Event(quorum.EventHint, 2)
	m.Event(quorum.EventFallbackWrite, 1)
	m.Event("not known", 2)
	fetch(t, "PUT", url+"/v1/kv/b/k", "1")
	fetch(t, "GET", url+"/v1/kv/b/other", "")
	_, body := fetch(t, "GET", url+"/metrics", "")
	for _, want := range []string{
		`rondo_http_requests_total{code="200",op="put"} 1`,
		`rondo_http_requests_total{code="404",` +
			`op="get"} 1`, `rondo_http_request_seconds_count{op="put"} 1`,
		`rondo_peer_calls_total{class="read",outcome="ok"} 3`,
		`rondo_peer_call_seconds_count{class="read"} `,
		`rondo_peer_replica_seconds_count{peer="11111111111111111111111111111111"} 3`,
		`rondo_peer_failed_calls_total{peer="11111111111111111111111111111111"} 0`,
		`rondo_quorum_operations_total{op="read",outcome="met"} 1`,
		`rondo_quorum_operations_total{op="write",outcome="quorum_timeout"} 1`,
		"rondo_conflicts_total 1", "rondo_conflict_siblings_sum 4", "rondo_read_repairs_total 2",
		"rondo_hints_stored_total 2", "rondo_fallback_writes_total 1",
		`rondo_build_info{version="test"} 1`, "go_goroutines", "process_cpu_seconds_total",
		"rondo_http_in_flight 0", "rondo_ring_version 7",
		`rondo_peer_dials_total{class="read",peer="n1"} 3`,
		`rondo_peer_dials_total{class="read",peer="n2"} 4`, "rondo_ready 1",
		"rondo_ring_phase_seconds 1.5", `rondo_store_fsync_seconds_bucket{le="1"} 5`,
		"rondo_store_fsync_seconds_count 6", "# TYPE rondo_peer_dials_total counter",
		"# TYPE rondo_ring_version gauge",
	} {
		assert.Contains(t, body, want)
	}
	problems, err := promlint.New(strings.NewReader(body)).Lint()
	require.NoError(t, err)
	for _, p := range problems {
		if strings.HasPrefix(p.Metric, "rondo_") {
			t.Errorf("%s: %s", p.Metric, p.Text)
		}
	}
	for _, match := range regexp.MustCompile(`(?m)^# TYPE (\S+)`).FindAllStringSubmatch(body, -1) {
		if !regexp.MustCompile(`(?m)^# HELP ` + match[1] + ` \S`).MatchString(body) {
			t.Errorf("%s has no help text", match[1])
		}
	}
}
