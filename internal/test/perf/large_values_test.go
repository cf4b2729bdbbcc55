//go:build system

package perf

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// largeTurnBytes fills six memtables, so a turn includes one compaction of level 0.
const largeTurnBytes = 192 << 20

// TestLargeValueRates compares the uploads and downloads of this build with those of another one. Each turn writes
// new keys, waits for their compactions, and reads them twice. The sides swap their order in each round.
func TestLargeValueRates(t *testing.T) {
	if *otherBuild == "" {
		t.Skip("SKIPPED: pass -other-build with the path of a rondo program")
	}
	var rows []*row
	for _, size := range []int{1 << 20, 4 << 20, 16 << 20} {
		t.Run(fmt.Sprint(size>>20, "MiB"), func(t *testing.T) {
			sides := [2][]*proc.Process{startCluster(t, 3), startOtherBuild(t)}
			figures := []*row{{name: "upload rate"}, {name: "upload CPU"}, {name: "download rate"}, {name: "download CPU"}}
			for round := range *rounds {
				var results [2][4]float64
				for _, side := range []int{round % 2, 1 - round%2} {
					results[side] = measureLargeValues(t, sides[side], round, size)
				}
				t.Logf("MiB/s and CPU seconds: %.1f with this build, %.1f with the other", results[0], results[1])
				for i, figure := range figures {
					figure.ratios = append(figure.ratios, results[0][i]/results[1][i])
				}
			}
			for _, figure := range figures {
				figure.name = fmt.Sprintf("%s, %d MiB", figure.name, size>>20)
			}
			rows = append(rows, figures...)
		})
	}

	var table strings.Builder
	printRows(&table, "this build / the other", rows)
	t.Log(table.String())
}

// measureLargeValues returns the rate in MiB/s and the CPU seconds of all nodes, first for uploads, then for downloads.
func measureLargeValues(t *testing.T, nodes []*proc.Process, round, size int) [4]float64 {
	transport := &http.Transport{MaxIdleConnsPerHost: largeValueClients}
	defer transport.CloseIdleConnections()
	keys := largeTurnBytes / size
	measure := func(requests int, send func(url string) error) (rate, cpuSeconds float64) {
		before, started := cpu(t, nodes...), time.Now()
		var clients errgroup.Group
		clients.SetLimit(min(largeValueClients, 16<<20/size)) // a node refuses more
		for i := range requests {
			url := fmt.Sprintf("%s/v1/kv/large/%d-%d?timeout=60s", nodes[i%len(nodes)].URL(), round, i%keys)
			clients.Go(func() error { return send(url) })
		}
		require.NoError(t, clients.Wait())
		rate = float64(requests*size>>20) / time.Since(started).Seconds()
		awaitIdle(t, nodes)
		return rate, (cpu(t, nodes...) - before).Seconds()
	}

	value := make([]byte, size)
	rand.Read(value)
	uploadRate, uploadCPU := measure(keys, func(url string) error { return putBytes(transport, url, value) })
	downloadRate, downloadCPU := measure(2*keys, func(url string) error {
		response, err := (&http.Client{Transport: transport}).Get(url + "&raw=true")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		received, err := io.Copy(io.Discard, response.Body)
		if err == nil && received != int64(size) {
			err = fmt.Errorf("GET %s: %s with %d bytes", url, response.Status, received)
		}
		return err
	})
	return [4]float64{uploadRate, uploadCPU, downloadRate, downloadCPU}
}
