//go:build system && linux

package perf

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// packageRecord returns about 1 KB with the shape of an entry in Debian's package index. One record in 1,000 has
// each section.
func packageRecord(t *testing.T, random *rand.Rand, i int) []byte {
	word := func() string { return fmt.Sprintf("%x", random.Uint32()) }
	words := func(count int) (list []string) {
		for range count {
			list = append(list, "lib"+word())
		}
		return list
	}
	record, err := json.Marshal(map[string]any{
		"package":        fmt.Sprint("package", i),
		"version":        fmt.Sprintf("%d.%d-1", random.IntN(9), random.IntN(99)),
		"section":        fmt.Sprint("section", i%1000),
		"priority":       "optional",
		"architecture":   "amd64",
		"installed_size": random.IntN(100_000),
		"size":           random.IntN(10_000_000),
		"maintainer":     map[string]string{"name": word(), "email": word() + "@example.org"},
		"homepage":       "https://example.org/" + word(),
		"filename":       "pool/main/" + strings.Join(words(3), "/") + ".deb",
		"sha256":         strings.Join(words(6), ""),
		"depends":        words(8),
		"tags":           words(4),
		"description":    strings.Join(words(32), " "),
	})
	require.NoError(t, err)
	return record
}

// timeScript runs a shell script. It returns its output, its duration, and the CPU time of its commands and the nodes.
func timeScript(t *testing.T, nodes []*proc.Process, script string) (output string, took, used time.Duration) {
	command := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-c", script)
	command.Stderr = t.Output()
	before := cpu(t, nodes...)
	began := time.Now()
	printed, err := command.Output()
	took = time.Since(began)
	require.NoError(t, err, script)
	return string(printed), took, cpu(t, nodes...) - before + command.ProcessState.UserTime() + command.ProcessState.SystemTime()
}

// TestFilter prints how many times as fast an export with a filter that matches 1 key in 1,000 is as a whole export
// that is piped through jq. The target is at least 3. It needs curl and jq.
func TestFilter(t *testing.T) {
	const records = 30_000
	nodes := startCluster(t, 3)
	send := connect(t, nodes[0])
	random := rand.New(rand.NewPCG(1, 1))
	for from := 0; from < records; from += 500 {
		var puts []string
		for i := from; i < from+500; i++ {
			puts = append(puts, fmt.Sprintf(`{"put":"package%d","value":%s}`, i, packageRecord(t, random, i)))
		}
		send("POST", "/v1/kv/packages?w=all&timeout=30s", "["+strings.Join(puts, ",")+"]")
	}

	export := "curl -fsSG --noproxy '*' " + nodes[0].URL() + "/v1/export/packages"
	withJQ := export + ` | jq -c 'select(.value.section == "section7")'`
	withFilter := export + ` --data-urlencode 'where={"section":"section7"}'`
	timeScript(t, nodes, withFilter) // so that neither finds the caches cold

	duration := &row{name: "time of an export through jq / with a filter"}
	work := &row{name: "CPU of an export through jq / with a filter"}
	for range *rounds {
		want, jqTook, jqUsed := timeScript(t, nodes, withJQ)
		got, filterTook, filterUsed := timeScript(t, nodes, withFilter)
		require.Equal(t, records/1000, strings.Count(got, "\n"))
		require.Equal(t, want, got)
		duration.ratios = append(duration.ratios, quotient(jqTook, filterTook))
		work.ratios = append(work.ratios, quotient(jqUsed, filterUsed))
		t.Logf("jq: %v, CPU %v; filter: %v, CPU %v", jqTook, jqUsed, filterTook, filterUsed)
	}
	var b strings.Builder
	printRows(&b, "figure", []*row{duration, work})
	t.Log(b.String())
}
