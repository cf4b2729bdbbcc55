//go:build system

package perf

import (
	"bytes"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/poll"
)

var otherBuild = flag.String("other-build", "", "absolute path of the rondo program with which to compare this one")

const (
	smallValueKeys = 30_000

	// A turn of large writes fills six memtables, so it includes one compaction of level 0.
	largeValueBytes   = 1_000_000
	largeValueWrites  = 200
	largeValueKeys    = 100
	largeValueClients = 4
)

// TestComparedWithBuild compares three nodes of this build with three of another one, to show what a
// change has gained and that it has cost nothing elsewhere. The sides take turns, and swap their order
// in each round.
func TestComparedWithBuild(t *testing.T) {
	if *otherBuild == "" {
		t.Skip("SKIPPED: pass -other-build with the path of a rondo program")
	}
	this := startCluster(t, 3)
	other := startOtherBuild(t)

	var rows []*row
	compare := func(name string, rounds int, measure func(nodes []*proc.Process) float64) {
		r := &row{name: name}
		for round := range rounds {
			var ours, theirs float64
			if round%2 == 0 {
				ours = measure(this)
				theirs = measure(other)
			} else {
				theirs = measure(other)
				ours = measure(this)
			}
			t.Logf("%s: %.1f with this build, %.1f with the other", name, ours, theirs)
			r.ratios = append(r.ratios, ours/theirs)
		}
		rows = append(rows, r)
	}
	residentMiB := func(nodes []*proc.Process) float64 {
		var total int64
		for _, node := range nodes {
			total += resident(t, node)
		}
		return float64(total>>20) / float64(len(nodes))
	}
	p50WithOneConnection := func(readPercent int) func([]*proc.Process) float64 {
		return func(nodes []*proc.Process) float64 {
			config := load.Config{Connections: 1, Keys: smallValueKeys, ReadPercent: readPercent, Duration: 700 * time.Millisecond}
			return float64(drive(t, nodes, config).p50) / float64(time.Microsecond)
		}
	}

	compare("resident MiB of a node after loading values of 1 KB", 1, func(nodes []*proc.Process) float64 {
		drive(t, nodes, load.Config{Connections: 64, Keys: smallValueKeys, Load: true, ReadPercent: 100, Duration: 100 * time.Millisecond})
		awaitIdle(t, nodes)
		return residentMiB(nodes)
	})
	compare("p50 of a read with one connection, µs", *rounds, p50WithOneConnection(100))
	compare("p50 of a write with one connection, µs", *rounds, p50WithOneConnection(0))

	peakMiB := map[*proc.Process]float64{} // by the first node of each side
	compare("CPU of all nodes per write of 1 MB, ms", *rounds, func(nodes []*proc.Process) float64 {
		before := cpu(t, nodes...)
		writeLargeValues(t, nodes)
		peakMiB[nodes[0]] = max(peakMiB[nodes[0]], residentMiB(nodes))
		awaitIdle(t, nodes)
		return float64(cpu(t, nodes...)-before) / float64(time.Millisecond) / largeValueWrites
	})
	compare("resident MiB of a node after writing values of 1 MB, highest of all rounds", 1, func(nodes []*proc.Process) float64 {
		return peakMiB[nodes[0]]
	})

	var table strings.Builder
	printRows(&table, "this build / the other", rows)
	t.Log(table.String())
}

func startOtherBuild(t *testing.T) []*proc.Process {
	return startCluster(t, 3, func(all []*proc.Process) error {
		for _, p := range all {
			p.Binary = *otherBuild
		}
		return nil
	})
}

// writeLargeValues writes incompressible values through all nodes. Both sides write the same number,
// whatever their speed, because that determines how much they have to compact.
func writeLargeValues(t *testing.T, nodes []*proc.Process) {
	t.Helper()
	value := make([]byte, largeValueBytes)
	rand.Read(value)
	transport := &http.Transport{MaxIdleConnsPerHost: largeValueClients}
	defer transport.CloseIdleConnections()

	var clients errgroup.Group
	clients.SetLimit(largeValueClients)
	for i := range largeValueWrites {
		url := fmt.Sprintf("%s/v1/kv/large/key%d?timeout=30s", nodes[i%len(nodes)].URL(), i%largeValueKeys)
		clients.Go(func() error { return putBytes(transport, url, value) })
	}
	require.NoError(t, clients.Wait())
}

func putBytes(transport *http.Transport, url string, value []byte) error {
	request, err := http.NewRequest(http.MethodPut, url, bytes.NewReader(value))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/octet-stream")
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("PUT %s: %s: %s", url, response.Status, body)
	}
	return err
}

// awaitIdle waits until the nodes have finished their flushes and compactions, which shows in their
// CPU time.
func awaitIdle(t *testing.T, nodes []*proc.Process) {
	t.Helper()
	const interval = 500 * time.Millisecond
	poll.Until(t, "the nodes to be idle", time.Minute, 0, func() error {
		before := cpu(t, nodes...)
		time.Sleep(interval)
		used := cpu(t, nodes...) - before
		return poll.Expect(used <= interval/10, "they used %v of CPU in %v", used, interval)
	})
}
