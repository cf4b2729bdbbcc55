//go:build system

package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
)

// powered is a cluster in which each node has a disk that can lose power.
type powered struct {
	*cluster
	dir   string // contains the images and their mount points
	disks map[*proc.Process]*image
}

// newPowered starts a cluster of three.
func newPowered(t *testing.T) *powered {
	t.Helper()
	needMounts(t, "mkfs.ext4", "cp")
	dir := mountDir(t) // before the cluster, so that the disks are removed after the processes exit
	c := &powered{loopback(t, 3), dir, map[*proc.Process]*image{}}
	for _, p := range c.nodes {
		c.insert(p)
	}
	c.start()
	return c
}

// insert gives a node a disk.
func (c *powered) insert(p *proc.Process) {
	c.t.Helper()
	disk := newImage(c.t, filepath.Join(c.dir, p.Name+".0"), filepath.Join(c.dir, p.Name))
	p.Data = filepath.Join(disk.mount, "data")
	c.disks[p] = disk
}

// cut cuts the power of the nodes simultaneously. It does not restart them.
func (c *powered) cut(nodes ...*proc.Process) {
	c.t.Helper()
	c.kill(nodes...)
	var group sync.WaitGroup
	errs := make([]error, len(nodes))
	for i, p := range nodes {
		group.Go(func() { errs[i] = c.disks[p].cut() })
	}
	group.Wait()
	c.must(errors.Join(errs...))
}

// writesBeforeCut is the least number of writes that are acknowledged between two power cuts, so
// that each cut has something to lose however slow the machine is.
const writesBeforeCut = 50

// cycles repeatedly cuts the power of all nodes under load.
func (c *powered) cycles(l *load, count int) {
	c.t.Helper()
	rng := rand.New(rand.NewPCG(4, uint64(count)))
	for i := range count {
		l.begin()
		c.awaitWrites(l, writesBeforeCut)
		wait(c.t.Context(), time.Duration(rng.IntN(500))*time.Millisecond)
		c.cut(c.nodes...)
		l.v.RecordEvent(fmt.Sprintf("power cut %d", i+1))
		l.end() // every write in flight completes or fails
		c.restart(c.nodes...)
		c.readable(l.v.History())
	}
}

// readable reads the keys of the main and the linearizable bucket at quorum, through each node in
// turn, and fails the test if a read fails. The checker verifies the values.
func (c *powered) readable(history []check.Op) {
	c.t.Helper()
	var clients []*client.Client
	for _, p := range c.nodes {
		one, err := client.New(client.Config{Nodes: []string{p.URL()}, Timeout: 5 * time.Second})
		c.must(err)
		defer one.Close()
		clients = append(clients, one)
	}
	bucketOf := map[string]string{}
	for _, o := range history {
		bucketOf[o.Key] = loadBucket
		if o.Linearizable {
			bucketOf[o.Key] = loadBucket + "-linearizable"
		}
	}
	for i, key := range slices.Sorted(maps.Keys(bucketOf)) {
		c.until(10*time.Second, func(ctx context.Context) error {
			// Retry, because the others may not yet see a node that has just restarted.
			_, err := clients[i%len(clients)].Get(ctx, bucketOf[key], key)
			return err
		})
	}
}

// outcomes counts the writes of a history by outcome.
func outcomes(ops []check.Op) string {
	count := map[check.Outcome]int{}
	for _, o := range ops {
		if o.Kind != check.Read {
			count[o.Outcome]++
		}
	}
	return fmt.Sprintf("%d writes acknowledged, %d unknown, %d refused", count[check.OK], count[check.Unknown], count[check.Fail])
}

// violationsByRule counts the violations of a report by rule.
func violationsByRule(r check.Report) map[check.Rule]int {
	count := map[check.Rule]int{}
	for _, v := range r.Violations {
		count[v.Rule]++
	}
	return count
}

// quorumWorkloads returns the default workloads except the linearizable one. Linearizable writes
// are synced whatever dw says. All buckets share one journal, so they would also sync nearly all
// other writes, and hide a missing fsync.
func quorumWorkloads() []verify.Workload {
	return slices.DeleteFunc(verify.Workloads(), func(w verify.Workload) bool { return w == verify.Linearizable })
}

// F4: all nodes repeatedly lose power at once, under load. No write that was acknowledged with the
// default durability is lost. Each write path runs alone, so that it cannot rely on the fsyncs of
// the other.
func TestPowerLossOfAllNodesLosesNothingAcknowledged(t *testing.T) {
	t.Parallel()
	for name, workloads := range map[string][]verify.Workload{
		"quorum":       quorumWorkloads(),
		"linearizable": {verify.Linearizable},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newPowered(t)
			l := c.newLoad(func(config *verify.Config) {
				faster(config)
				config.Workloads = workloads
			})
			cuts := effort.PickNightly(4, 20)
			c.cycles(l, cuts)
			result := l.mustPass()
			t.Logf("%d cuts: %s", cuts, outcomes(result.History))
		})
	}
}

// faster runs the load in loadBucket and speeds it up, so that a power failure interrupts more writes.
func faster(config *verify.Config) {
	config.Bucket = loadBucket
	config.Pace = 5 * time.Millisecond
}

// With dw=0, an acknowledgement does not guarantee durability. Writes are lost and the checker
// reports it, which shows that the test above can fail.
func TestPowerLossTestFindsWritesThatWereNotSynced(t *testing.T) {
	t.Parallel()
	c := newPowered(t)
	l := c.newLoad(func(config *verify.Config) {
		faster(config)
		config.Workloads = quorumWorkloads()
		config.Options = client.Options{DW: "0"}
	})
	const cuts = 3
	c.cycles(l, cuts)
	result := l.finish()
	t.Logf("%d cuts with dw=0: %s, broken: %v", cuts, outcomes(result.History), violationsByRule(result.Report))
	if violationsByRule(result.Report)[check.Lost] == 0 {
		t.Error("no unsynced write was reported as lost, so the power-loss tests would miss a missing fsync")
	}
}

// F4: one node loses power while the others keep running. Writes that only it acknowledged as
// durable (w=1, dw=1) survive.
func TestPowerLossOfOneNodeKeepsDurableWrites(t *testing.T) {
	t.Parallel()
	c := newPowered(t)
	victim, others := c.nodes[0], c.nodes[1:]
	l := c.newLoad(func(config *verify.Config) {
		config.Bucket = loadBucket
		config.Workloads = quorumWorkloads()
	})
	one, err := client.New(client.Config{Nodes: []string{victim.URL()}, Timeout: 2 * time.Second})
	c.must(err)
	defer one.Close()
	total := 0
	for round := range 5 {
		l.begin()
		acked := c.writeAlone(one, fmt.Sprint("round", round), func() { c.cut(victim) })
		total += len(acked)
		c.checkDurable(victim, others, acked)
		c.ready(victim)
		l.end()
	}
	l.mustPass()
	t.Logf("5 cuts of one node, %d writes acknowledged by its disk alone", total)
}

// aloneAtLeast is how many writes a node acknowledges before its power is cut.
const aloneAtLeast = 100

// writeAlone writes keys through one node with w=1 and dw=1, and calls cut once enough were
// acknowledged as durable on that node. It returns all such keys.
func (c *powered) writeAlone(one *client.Client, prefix string, cut func()) (acked []string) {
	c.t.Helper()
	var mu sync.Mutex
	stop := background(c.t.Context(), func(ctx context.Context) {
		var group sync.WaitGroup
		for w := range 4 {
			group.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					key := fmt.Sprint(prefix, "-", w, "-", i)
					written,
						err := one.With(client.Options{W: "1", DW: "1", FullReceipt: true}).Put(ctx, "alone", key, []byte(key))
					if err != nil {
						wait(ctx, pollTick)
						continue
					}
					if ownDisk(written.Receipt) {
						mu.Lock()
						acked = append(acked, key)
						mu.Unlock()
					}
				}
			})
		}
		group.Wait()
	})
	defer stop() // in case the test fails here
	c.until(20*time.Second, func(context.Context) error {
		mu.Lock()
		defer mu.Unlock()
		if len(acked) < aloneAtLeast {
			return fmt.Errorf("%d writes acknowledged", len(acked))
		}
		return nil
	})
	cut()
	stop()
	return acked
}

// ownDisk reports whether the receipt says that the coordinator's own disk has the write.
func ownDisk(r api.Receipt) bool {
	return slices.ContainsFunc(r.Replicas, func(part api.ReplicaReceipt) bool {
		return part.Node == r.Coordinator && part.OK && part.Durable
	})
}

// checkDurable restarts the victim while the others are paused, so that they cannot repair it, and
// checks that its own replica has all the keys.
func (c *powered) checkDurable(victim *proc.Process, others []*proc.Process, keys []string) {
	c.t.Helper()
	for _, p := range others {
		c.must(p.Pause())
	}
	c.must(victim.Start())
	one, err := client.New(client.Config{Nodes: []string{victim.URL()}, Timeout: time.Second})
	c.must(err)
	defer one.Close()
	// A restarted node serves only once it has given up on asking the others for newer settings.
	c.until(readyTime, func(ctx context.Context) error {
		_, err := one.With(client.Options{R: "1"}).Get(ctx, "alone", keys[0])
		return err
	})
	var missing []string
	for _, key := range keys {
		object, err := one.With(client.Options{R: "1"}).Get(c.t.Context(), "alone", key)
		if err != nil || len(object.Values) != 1 || string(object.Values[0].Data) != key {
			missing = append(missing, fmt.Sprintf("%s: %+v, %v", key, object, err))
		}
	}
	for _, p := range others {
		c.must(p.Resume())
	}
	if len(missing) > 0 {
		c.t.Fatalf("%d of %d keys that %s acknowledged as durable are missing, want 0:\n%s",
			len(missing), len(keys), victim.Name, missing[0])
	}
}
