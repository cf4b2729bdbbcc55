//go:build system

package burst

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/pacing"
)

// highPercent is the share of the memory limit above which a kill depends on the garbage collector's timing.
const highPercent = 88

// peak is the highest resident memory of a node during a cell, including what it has kept from earlier cells.
type peak struct {
	cell      string
	node      string
	mebibytes int
	percent   int    // of the limit
	death     string // "" if the node has survived
}

func (p peak) String() string {
	text := fmt.Sprintf("%s %d MiB (%d%%)", p.node, p.mebibytes, p.percent)
	switch {
	case p.death != "":
		return text + " " + p.death
	case p.percent >= highPercent:
		return text + " HIGH"
	}
	return text
}

// cellPeaks holds the peaks of the nodes for each cell that has run.
var cellPeaks [][]peak

func highestPercent(peaks []peak) int {
	highest := 0
	for _, p := range peaks {
		highest = max(highest, p.percent)
	}
	return highest
}

func hasDeath(peaks []peak) bool {
	return slices.ContainsFunc(peaks, func(p peak) bool { return p.death != "" })
}

// printPeaks lists the ten cells that came closest to their limit, and all others with a high peak or a dead node.
func printPeaks() {
	slices.SortStableFunc(cellPeaks, func(a, b []peak) int { return cmp.Compare(highestPercent(b), highestPercent(a)) })
	for i, peaks := range cellPeaks {
		if i < 10 || highestPercent(peaks) >= highPercent || hasDeath(peaks) {
			fmt.Printf("highest peaks: %v in %s\n", peaks, peaks[0].cell)
		}
	}
}

// watchMemory follows the memory of nodes that have been started, until stop is called or the test ends.
// stop logs their peaks, and fails the test if one has died.
func (c *cluster) watchMemory(t *testing.T, nodes []*proc.Process) (stop func() []peak) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	peaks := make([]peak, len(nodes))
	for i, node := range nodes {
		running.Go(func() { peaks[i].mebibytes = followPeak(ctx, node) })
		if *heapProfiles != "" {
			running.Go(func() { c.saveHeapProfiles(ctx, t, node) })
		}
	}

	stop = sync.OnceValue(func() []peak {
		cancel()
		running.Wait()
		for i, node := range nodes {
			peaks[i].cell = t.Name()
			peaks[i].node = node.Name
			peaks[i].percent = int(int64(peaks[i].mebibytes) << 20 * 100 / c.setup.memory)
			peaks[i].death = c.causeOfDeath(node)
			if peaks[i].death != "" {
				t.Errorf("%s: %v\n%s", t.Name(), peaks[i], node.LogTail(3))
			}
		}
		t.Logf("peaks: %v in %s", peaks, t.Name())
		cellPeaks = append(cellPeaks, peaks)
		return peaks
	})
	t.Cleanup(func() { stop() }) // a kill often ends the test early, with a failed request
	return stop
}

// followPeak returns the node's highest resident memory until ctx ends, in MiB. The kernel tracks it,
// but forgets it when the process dies.
func followPeak(ctx context.Context, node *proc.Process) int {
	dir := fmt.Sprint("/proc/", node.PID())
	_ = os.WriteFile(dir+"/clear_refs", []byte("5"), 0) // resets the peak; fails if the node has died
	kibibytes := 0
	for {
		err := pacing.Sleep(ctx, 20*time.Millisecond)
		kibibytes = max(kibibytes, readNumber(dir+"/status", "VmHWM:"))
		if err != nil {
			return kibibytes >> 10
		}
	}
}

// wasKilled reports whether the node has run out of memory since its last start.
func (c *cluster) wasKilled(node *proc.Process) bool {
	return c.cgroups[node].kills() > c.killsAtStart[node]
}

// causeOfDeath returns "" for a node that runs.
func (c *cluster) causeOfDeath(node *proc.Process) string {
	switch {
	case c.wasKilled(node): // the process may take a while to end
		return "KILLED for lack of memory"
	case !node.Running():
		return "CRASHED"
	}
	return ""
}

// saveHeapProfiles replaces the node's profile for this cell whenever its heap is clearly larger than before.
// It ignores failed requests, because the node may be overloaded or dead.
func (c *cluster) saveHeapProfiles(ctx context.Context, t *testing.T, node *proc.Process) {
	file := filepath.Join(*heapProfiles, strings.ReplaceAll(t.Name(), "/", "_")+"_"+node.Name+".pprof")
	savedHeap := 0.0
	for pacing.Sleep(ctx, 200*time.Millisecond) == nil {
		metrics, err := c.inspect(node).Metrics(ctx)
		heap := metrics.Sum("go_memstats_heap_alloc_bytes")
		if err != nil || heap < savedHeap*1.05 {
			continue
		}
		if profile, err := c.heapProfile(ctx, node); err == nil {
			assert.NoError(t, os.MkdirAll(*heapProfiles, 0o755))
			assert.NoError(t, os.WriteFile(file, profile, 0o644))
			savedHeap = heap
		}
	}
}

// heapProfile makes the node collect its garbage first, because a profile describes the last collection.
func (c *cluster) heapProfile(ctx context.Context, node *proc.Process) ([]byte, error) {
	request := c.newRequest(node, c.operator, row{target: "GET /debug/pprof/heap?gc=1"}, 0)
	response, err := c.http.Do(request.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get a heap profile: %s", response.Status)
	}
	return io.ReadAll(response.Body)
}

// underLoad runs a load beside the light client, with the setup's CPU limit. The nodes must survive it, serve
// the light client throughout, and release all that the load has taken. It ends the test if they do not recover.
func (c *cluster) underLoad(t *testing.T, nodes []*proc.Process, beside row, load func()) []peak {
	stopWatching := c.watchMemory(t, nodes)
	stopLightClient := c.startLightClient(t, beside)
	c.limitCPU(t)
	defer c.unlimitCPU(t)

	load()
	idleErr := c.awaitIdle(t, nodes) // abandoned work must not harm the light client either
	light := stopLightClient()
	t.Logf("light client: %d of %d failed, slowest %v", len(light.failures), light.requests, light.slowest.Round(time.Millisecond))

	peaks := stopWatching()
	if hasDeath(peaks) {
		t.FailNow()
	}
	assert.Empty(t, light.failures[:min(3, len(light.failures))], "the first failures of the light client")
	require.NoError(t, idleErr, "after the load")
	return peaks
}
