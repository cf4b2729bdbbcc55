//go:build system && linux

package perf

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// TestLarge compares the cost of an operation on a node with far more data than its object cache
// holds and on a node with few keys, and measures recovery after a kill. -large-keys sets the
// number of 1 KB keys; 8,000,000 need about 20 GB of disk. Each figure is printed as soon as it is
// known, so an interrupted run still gives results.
func TestLarge(t *testing.T) {
	keys := *largeKeys
	if keys == 0 {
		t.Skip("SKIPPED: takes some 20 GB of disk and half an hour; make bench-large runs it")
	}
	large := startBenchNode(t)
	fill(t, large, keys)
	t.Log("with the tables that the machine leaves in its page cache:")
	measure(t, large)
	if os.Geteuid() == 0 {
		release := pinTables(t, large.Data)
		t.Log("with all tables in the page cache:")
		measure(t, large)
		release()
	} else {
		t.Log("SKIPPED: with all tables in the page cache; locking them there needs root")
	}
	killAndRestart(t, large.Process, large.keys)
}

// benchNode is a node with the number of its keys.
type benchNode struct {
	*proc.Process
	keys int
}

// startBenchNode starts a node with few keys, all of them in its cache.
func startBenchNode(t *testing.T) *benchNode {
	t.Helper()
	s := &benchNode{startCluster(t, 1, withSmallCache)[0], 50_000}
	s.run(t, load.Config{Load: true})
	return s
}

func (s *benchNode) end(t *testing.T) {
	t.Helper()
	require.NoError(t, s.Stop(time.Minute))
}

// run loads the node for one turn.
func (s *benchNode) run(t *testing.T, c load.Config) sample {
	t.Helper()
	c.Keys, c.Connections, c.Query, c.Seed = s.keys, 32, "dw=0", rand.Uint64()
	got := drive(t, []*proc.Process{s.Process}, c)
	if c.Distribution == load.Latest {
		s.keys = int(metric(t, s.Process, "rondo_store_keys"))
	}
	return got
}

// fill continuously writes new keys until the node has about this many, and prints a sample after
// each eighth. The last keys are written in alternation with a nearly empty node, for comparison.
func fill(t *testing.T, large *benchNode, keys int) {
	t.Helper()
	add := load.Config{Distribution: load.Latest, Duration: 2 * turn}
	written := func() float64 {
		return float64(ioCounter(t, large.PID(), "write_bytes")) / float64(large.keys) / 1024
	}
	var last sample
	for part := 1; large.keys+int(last.rate*turn.Seconds()*largeTurns) < keys; {
		last = large.run(t, add)
		if large.keys >= keys*part/8 {
			t.Logf("%d keys: %.0f a second, %v of CPU each, p99 %v; %.1f bytes written for each byte",
				large.keys, last.rate, last.cpu, last.p99, written())
			part++
		}
	}
	small := startBenchNode(t)
	add.Duration = turn
	many, few := inTurns(t, add, large, small)
	compare(t, "write of a new key", many, few)
	t.Logf("new keys a second: %.0f, %.2f of the beginning", many.rate, many.rate/few.rate)
	loaded := written()
	settle(t, large.Process)
	t.Logf("%d keys: %.1f bytes written for each byte, %.1f once at rest", large.keys, loaded, written())
	small.end(t)
}

// measure compares the cost of reads and overwrites on the large node and on one with few keys.
func measure(t *testing.T, large *benchNode) {
	t.Helper()
	small, read := startBenchNode(t), load.Config{ReadPercent: 100}
	large.run(t, read) // opens its tables, and fills its cache
	many, few := inTurns(t, read, large, small)
	compare(t, "read", many, few)

	const writes = "rondo_store_updates_total"
	before, written := cpu(t, large.Process), metric(t, large.Process, writes)
	many, few = inTurns(t, load.Config{}, large, small)
	compare(t, "write", many, few)
	t.Logf("resident memory: %d MiB", resident(t, large.Process)>>20)
	settle(t, large.Process)
	written = metric(t, large.Process, writes) - written
	all := (cpu(t, large.Process) - before) / time.Duration(max(1, written))
	t.Logf("CPU of a write, with the compactions that were left at the end: %v; ratio %.2f", all, quotient(all, few.cpu))
	small.end(t)
}

func compare(t *testing.T, what string, many, few sample) {
	t.Helper()
	t.Logf("CPU of a %s: %v, p99 %v; with few keys %v, p99 %v; ratio %.2f", what, many.cpu,
		many.p99, few.cpu, few.p99, quotient(many.cpu, few.cpu))
}

// largeTurns is how many turns make a measurement. It must be long enough for several compactions
// of level 0.
const largeTurns = 10

// inTurns alternates the same load between two nodes. Each is paused during the other's turn, so
// that it can neither catch up on compactions nor disturb the other.
func inTurns(t *testing.T, c load.Config, a, b *benchNode) (ofA, ofB sample) {
	t.Helper()
	var turns [2][]sample
	nodes := [2]*benchNode{a, b}
	for i := range 2 * largeTurns {
		running, paused := nodes[i%2], nodes[1-i%2]
		require.NoError(t, paused.Pause())
		turns[i%2] = append(turns[i%2], running.run(t, c))
		require.NoError(t, paused.Resume())
	}
	return mean(turns[0]), mean(turns[1])
}

// mean returns the mean rate and CPU of turns, and the median of their latencies. Compactions come
// in bursts, and a median would leave them out.
func mean(turns []sample) sample {
	all := medians(turns)
	all.rate, all.cpu = 0, 0
	for _, one := range turns {
		all.count += one.count
		all.cpu += one.cpu * time.Duration(one.count)
		all.rate += one.rate / float64(len(turns))
	}
	all.cpu /= time.Duration(max(1, all.count))
	return all
}

// pinTables pins all tables below dir in the page cache, including new ones, until release is called. A
// machine with enough memory caches them anyway, unless something reclaims unused pages.
func pinTables(t *testing.T, dir string) (release func()) {
	t.Helper()
	tables := map[string][]byte{}
	look := func() error {
		there := map[string]bool{}
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) || filepath.Ext(path) != ".ldb" {
				return nil // it may just have been compacted away
			}
			there[path] = true
			if err != nil || tables[path] != nil {
				return err
			}
			table, err := mapAndLock(path)
			if table != nil {
				tables[path] = table
			}
			return err
		})
		for path, table := range tables {
			if !there[path] {
				delete(tables, path)
				err = errors.Join(err, syscall.Munmap(table))
			}
		}
		return err
	}
	require.NoError(t, look())
	stop := make(chan struct{})
	var looking sync.WaitGroup
	looking.Go(func() {
		defer func() {
			for _, table := range tables {
				assert.NoError(t, syscall.Munmap(table))
			}
		}()
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Second):
			}
			if err := look(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	return func() {
		close(stop)
		looking.Wait()
	}
}

// mapAndLock maps a file into memory and reads all of it. It returns nil if the file is missing or
// empty.
func mapAndLock(path string) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return nil, err
	}
	b, err := syscall.Mmap(int(f.Fd()), 0, int(info.Size()), syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	if err := syscall.Mlock(b); err != nil {
		return nil, errors.Join(err, syscall.Munmap(b))
	}
	return b, nil
}

// killAndRestart kills a node under write load, and prints how much it reads after the restart.
func killAndRestart(t *testing.T, node *proc.Process, keys int) {
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, err := load.Run(ctx, load.Config{
			Nodes: []string{node.URL()}, Connections: 32, Keys: keys, Duration: time.Minute,
			Query: "dw=0",
		})
		assert.NoError(t, err)
	}()
	time.Sleep(5 * time.Second)
	require.NoError(t, node.Kill())
	stop()
	<-ended
	began := time.Now()
	require.NoError(t, node.Start())
	require.NoError(t, node.WaitReady(t.Context()))
	ready, read := time.Since(began), ioCounter(t, node.PID(), "rchar")
	settle(t, node)
	compacted := metric(t, node, "rondo_leveldb_compaction_read_bytes_total")
	t.Logf("after a kill: ready in %v, %d MB read; at rest after %v, %d MB read and %d MB compacted", ready.Round(time.Millisecond), read/1e6,
		time.Since(began).Round(time.Second), (ioCounter(t, node.PID(), "rchar")-compacted)/1e6,
		compacted/1e6)
}

// metric returns the value of a metric without labels.
func metric(t *testing.T, p *proc.Process, name string) (n int64) {
	t.Helper()
	answer, err := http.Get(p.URL() + "/metrics")
	require.NoError(t, err)
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	_, rest, ok := strings.Cut(string(page), "\n"+name+" ")
	value, err := strconv.ParseFloat(strings.SplitN(rest, "\n", 2)[0], 64)
	require.NoError(t, err, "no %s", name)
	require.True(t, ok, "no %s", name)
	return int64(value)
}

// settle waits until a node does almost no disk reads, which means that compactions and key
// counting have finished. The continuous scrub reads far less than the threshold.
func settle(t *testing.T, node *proc.Process) {
	t.Helper()
	last, since := ioCounter(t, node.PID(), "rchar"), time.Now()
	for time.Since(since) < 10*time.Second {
		time.Sleep(time.Second)
		if now := ioCounter(t, node.PID(), "rchar"); now-last > 16<<20 {
			last, since = now, time.Now()
		}
	}
}

// ioCounter returns an I/O counter of a process: the bytes written to disk (write_bytes), or read
// from files and sockets, including from the page cache (rchar).
func ioCounter(t *testing.T, pid int, name string) (n int64) {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	require.NoError(t, err)
	for line := range strings.Lines(string(b)) {
		if rest, ok := strings.CutPrefix(line, name+":"); ok {
			n, err = strconv.ParseInt(strings.TrimSpace(rest), 10, 64)
			require.NoError(t, err)
		}
	}
	return n
}
