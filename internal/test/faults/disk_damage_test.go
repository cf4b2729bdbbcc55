//go:build system

package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// loadBucket is the workload's bucket, for tests that inspect it.
const loadBucket = "load"

// damage is a kind of corruption of a stopped node's data directory.
type damage struct {
	name  string
	clean bool // stopped by SIGTERM, not killed
	do    func(dir string) error
}

var damages = []damage{
	{"bits flipped in tables", false, edit("*.ldb", flipTable)},
	{"bit flipped in the journal after a clean stop", true, edit("*.log", flipMiddle)},
	{"journal cut after a clean stop", true, edit("*.log", func(b []byte) []byte { return b[:len(b)/2] })},
	{"bit flipped in the manifest", false, edit("MANIFEST-*", flipMiddle)},
	{"manifest cut", false, edit("MANIFEST-*", func(b []byte) []byte { return b[:len(b)*2/3] })},
	{"garbage in CURRENT", false, edit("CURRENT", func([]byte) []byte { return []byte("garbage") })},
	{"a table removed", false, removeFirst("*.ldb")},
	{"journals removed", false, removeFirst("*.log")},
	{"database removed, identity kept", false, func(dir string) error { return os.RemoveAll(filepath.Join(dir, "db")) }},
	{"directory wiped, identity put back", false, wipe},
}

// wipe deletes everything in a data directory except the node's identity.
func wipe(dir string) error {
	identity, err := os.ReadFile(filepath.Join(dir, "node.json"))
	if err == nil {
		err = os.RemoveAll(dir)
	}
	if err == nil {
		err = os.Mkdir(dir, 0o700)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "node.json"), identity, 0o600)
	}
	return err
}

// F32, F33: a stopped node's data directory is corrupted. The node starts and reports the damage.
// While the only other replica of some keys is down, it and a replica that never had them do not
// report these keys as missing. Once all nodes are up it recovers automatically: the replicas are
// in sync within a minute, without read repair or an operator.
func TestDamagedDataDirectory(t *testing.T) {
	t.Parallel()
	for i, d := range damages {
		t.Run(d.name, func(t *testing.T) {
			if i%3 != 0 {
				// storage.TestAnyDamageAtRestHeals tries every kind of damage, without processes.
				effort.Require(t, effort.Nightly)
			}
			t.Parallel()
			testDamage(t, d)
		})
	}
}

func testDamage(t *testing.T, d damage) {
	c := loopback(t, 3)
	c.start()
	first, behind, victim := c.nodes[0], c.nodes[1], c.nodes[2]
	l := c.newLoad(func(config *verify.Config) {
		config.Bucket = loadBucket
		config.Pace = effort.PickNightly(20*time.Millisecond, 5*time.Millisecond)
	})
	l.begin()
	c.awaitWrites(l, 100)
	c.kill(behind)
	narrow := c.writeKeys("table", 30)
	c.stop(victim) // the next start flushes the journal to a table
	c.restart(victim)
	narrow = append(narrow, c.writeKeys("journal", 30)...)
	before := c.nodeStatus(victim).Incarnation
	if d.clean {
		c.stop(victim)
	} else {
		c.kill(victim)
	}
	c.kill(first)
	c.must(d.do(victim.Data))
	c.must(errors.Join(behind.Start(), victim.Start()))
	l.note("%s is back with damage", victim.Name)
	absent, right, refused := c.countReadResults(narrow, behind, victim)
	t.Logf("without the third replica %d of %d acknowledged writes are found, %d reads are refused, %d told not to be there", right, len(narrow), refused, absent)
	if absent > 0 {
		t.Errorf("acknowledged keys reported absent: got %d, want 0", absent)
	}

	w := c.watch(first, behind)
	c.must(first.Start())
	back := time.Now()
	// Stop the load, because writes in flight make the trees differ briefly, and a busy machine
	// always has some.
	l.end()
	l.note("all replicas are equal after %v", c.awaitInSync(repairTime).Round(time.Millisecond))
	l.begin()
	c.ready(c.nodes...)
	c.awaitAllAlive(readyTime)
	c.awaitHintsDelivered(repairTime)
	c.checkValues(narrow, "")
	c.awaitWrites(l, 50)
	healed := time.Now()
	c.until(readyTime, func(context.Context) error { // enough requests to measure a 99 % success rate
		if n := len(w.between(healed, time.Now(), first, behind)); n < 100 {
			return fmt.Errorf("%d requests through the other nodes", n)
		}
		return nil
	})
	w.stop()
	w.show("the other nodes while the damaged one was filled again", w.between(back, healed, first, behind))
	w.checkAvailable("the other nodes afterwards", w.between(healed, time.Now(), first, behind))
	c.checkLossReported(victim, before)
	l.mustPass()
}

// checkLossReported checks that a node has reported data loss: it has a new incarnation, and its
// log describes the loss.
func (c *cluster) checkLossReported(p *proc.Process, before string) {
	c.t.Helper()
	if after := c.nodeStatus(p).Incarnation; after == before {
		c.t.Errorf("%s counts on as incarnation %s with less than it held", p.Name, after)
	}
	log, err := os.ReadFile(p.Log)
	c.must(err)
	if !strings.Contains(string(log), "level=ERROR") &&
		!strings.Contains(string(log), "level=WARN") {
		c.t.Errorf("log of %s: got no ERROR or WARN entry, want one for the data loss", p.Name)
	}
}

// F32: bits flip in the tables of a running node, under load. It never serves corrupt data, and the
// other nodes are unaffected. It detects the corruption, repairs its database without a restart,
// and fetches the lost data from the others. The replicas are in sync within a minute.
func TestTablesDamagedWhileRunning(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.flags("--cache", "1MiB") // so that reads reach the disk
	c.start()
	victim, others := c.nodes[2], c.nodes[:2]
	l := c.newLoad(func(config *verify.Config) { config.Bucket = loadBucket })
	l.begin()
	bulk := c.writeBulk(8 << 20)
	c.stop(victim) // the next start flushes the journal to tables
	c.restart(victim)
	c.awaitAllAlive(readyTime)
	pid, before := victim.PID(), c.nodeStatus(victim).Incarnation
	w := c.watch(others...)
	flipped := time.Now()
	c.must(flipInPlace(victim.Data))
	l.note("bits flip in the tables of %s", victim.Name)
	c.until(repairTime, func(ctx context.Context) error { // ordinary client reads
		c.readBulk(bulk, others...)
		m, err := adminAPI(victim).Metrics(ctx)
		if err != nil {
			return err
		}
		a, err := inspect.Ask(ctx, adminAPI(victim), admin.NodeStatusWithPartitions)
		if err != nil || a.Incarnation == before {
			return fmt.Errorf("%s has not opened a new database yet; %v damaged objects",
				victim.Name,
				m.Sum("rondo_damaged_objects_total")+m.Sum("rondo_store_corrupt_objects_total"))
		}
		return nil
	})
	noticed := time.Since(flipped)
	l.end() // see testDamage
	l.note("noticed after %v, equal after %v more", noticed.Round(time.Millisecond), c.awaitInSync(repairTime).Round(time.Millisecond))
	l.begin()
	c.ready(victim)
	c.readBulk(bulk, c.nodes...)
	w.stop()
	w.checkAvailable("the other nodes, all the time", w.between(flipped, time.Now(), others...))
	assert.Equal(t, pid, victim.PID(), "the process of %s", victim.Name)
	assert.True(t, victim.Running(), "%s is running", victim.Name)
	c.checkLossReported(victim, before)
	l.mustPass()
}

// bulkSize is the size of each value that writeBulk writes.
const bulkSize = 16 << 10

// bulkValue returns the incompressible value of a key that writeBulk writes.
func bulkValue(key string) []byte {
	rng := rand.New(rand.NewPCG(32, uint64(len(key))+uint64(key[len(key)-1])<<8))
	b := make([]byte, bulkSize)
	for i := range b {
		b[i] = 'a' + byte(rng.IntN(26))
	}
	return append([]byte(key+" "), b...)
}

// writeBulk writes size bytes of large values to all replicas.
func (c *cluster) writeBulk(size int) (keys []string) {
	c.t.Helper()
	keys = numbered("bulk", size/bulkSize)
	one := c.clientFor(c.nodes[0])
	for _, key := range keys {
		c.until(readyTime, func(ctx context.Context) error {
			_,
				err := one.With(client.Options{
				W: "all", DW: "0",
				ContentType: "text/plain",
			}).Put(ctx, "bulk", key, bulkValue(key))
			return err
		})
	}
	return keys
}

// readBulk reads the keys at quorum, through each node in turn, and checks every value.
func (c *cluster) readBulk(keys []string, through ...*proc.Process) {
	c.t.Helper()
	var clients []*client.Client
	for _, p := range through {
		one, err := client.New(client.Config{Nodes: []string{p.URL()}, Timeout: probeTimeout})
		c.must(err)
		defer one.Close()
		clients = append(clients, one)
	}
	failed := 0
	for i, key := range keys {
		object, err := clients[i%len(clients)].With(client.Options{R: "quorum"}).Get(c.t.Context(), "bulk", key)
		switch {
		case err == nil && len(object.Values) == 0:
			c.t.Errorf("%s is not found", key)
		case err != nil:
			failed++
			if failed <= 3 {
				c.t.Logf("%s: %v", key, err)
			}
		case len(object.Values) != 1 || !bytes.Equal(object.Values[0].Data, bulkValue(key)):
			c.t.Errorf("%s: wrong value", key)
		}
	}
	if failed > len(keys)/100 {
		c.t.Errorf("%d of %d reads failed, want at most 1 %%", failed, len(keys))
	}
}

// flipInPlace flips bits in the tables of an open database, without replacing the files.
func flipInPlace(dir string) error {
	files, err := databaseFiles(dir, "*.ldb")
	if err != nil {
		return err
	}
	for _, name := range files {
		b, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = f.WriteAt(flipTable(b), 0)
		err = errors.Join(err, f.Close())
		if err != nil {
			return err
		}
	}
	return nil
}

// F33: bits flip in the journal, manifest or CURRENT file of a running node. It does not notice,
// because it reads them only at startup. After a kill and a restart, it recovers.
func TestDirectoryDamagedWhileRunning(t *testing.T) {
	t.Parallel()
	for _, d := range []damage{
		{"manifest", false, edit("MANIFEST-*", flipMiddle)},
		{"CURRENT", false, edit("CURRENT", func(b []byte) []byte { b[0] ^= 0x10; return b })},
		{"tables", false, edit("*.ldb", flipTable)},
	} {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			c := loopback(t, 3)
			l, w := c.underLoad(time.Second)
			victim, others := c.nodes[2], c.nodes[:2]
			c.stop(victim) // the next start flushes the journal to a table
			c.restart(victim)
			c.awaitAllAlive(readyTime)
			before := c.nodeStatus(victim).Incarnation
			began := time.Now()
			c.must(d.do(victim.Data))
			c.sleep(2 * time.Second)
			c.kill(victim)
			c.must(victim.Start())
			l.end() // see testDamage
			l.note("equal %v after the start", c.awaitInSync(repairTime).Round(time.Millisecond))
			l.begin()
			c.ready(victim)
			w.stopAfter(2 * time.Second)
			w.checkAvailable("the other nodes", w.between(began, time.Now(), others...))
			c.checkLossReported(victim, before)
			l.mustPass()
		})
	}
}

// writeKeys writes new keys at quorum through the first node, each with its name as the value. If
// another node is down, only two replicas have them, so any other quorum sees them on a single
// replica.
func (c *cluster) writeKeys(prefix string, count int) (keys []string) {
	c.t.Helper()
	one,
		err := client.New(client.Config{
		Nodes:   []string{c.nodes[0].URL()},
		Timeout: 2 * time.Second,
	})
	c.must(err)
	defer one.Close()
	for i := range count {
		key := fmt.Sprint(prefix, "-", i)
		c.until(readyTime, func(ctx context.Context) error {
			// Retry, because the others may not yet send requests to a node that has just
			// restarted.
			_, err := one.With(client.Options{W: "quorum"}).Put(ctx, loadBucket, key, []byte(key))
			return err
		})
		keys = append(keys, key)
	}
	return keys
}

// awaitWrites waits until the load has count more acknowledged writes.
func (c *cluster) awaitWrites(l *load, count int) {
	c.t.Helper()
	done := func() (n int) {
		for _, o := range l.v.History() {
			if o.Kind != "read" && o.Outcome == "ok" {
				n++
			}
		}
		return n
	}
	before := done()
	c.until(20*time.Second, func(context.Context) error {
		if n := done() - before; n < count {
			return fmt.Errorf("%d of %d writes acknowledged", n, count)
		}
		return nil
	})
}

// stop sends SIGTERM to a node, and expects a clean shutdown.
func (c *cluster) stop(p *proc.Process) {
	c.t.Helper()
	require.NoError(c.t, p.Stop(20*time.Second))
}

// notReady waits until a node's /readyz returns 503 with the given reason.
func (c *cluster) notReady(p *proc.Process, why string) {
	c.t.Helper()
	one, err := client.New(client.Config{Nodes: []string{p.URL()}, Timeout: time.Second})
	c.must(err)
	defer one.Close()
	c.until(readyTime, func(ctx context.Context) error {
		err := admin.CheckReady(ctx, one)
		var problem *client.Error
		if !errors.As(err, &problem) || problem.Status != http.StatusServiceUnavailable ||
			!strings.Contains(string(problem.Raw), why) {
			return fmt.Errorf("/readyz: %w, want 503 with %q", cmpErr(err), why)
		}
		return nil
	})
}

// cmpErr returns err, or a placeholder error if err is nil.
func cmpErr(err error) error {
	if err == nil {
		return errors.New("200")
	}
	return err
}

// edit rewrites the database files that match a pattern. It is an error if none match.
func edit(pattern string, change func([]byte) []byte) func(dir string) error {
	return func(dir string) error {
		files, err := databaseFiles(dir, pattern)
		for _, file := range files {
			b, rerr := os.ReadFile(file)
			if rerr == nil {
				rerr = os.WriteFile(file, change(b), 0o600)
			}
			err = errors.Join(err, rerr)
		}
		return err
	}
}

// removeFirst removes the oldest file of the database that matches.
func removeFirst(pattern string) func(dir string) error {
	return func(dir string) error {
		files, err := databaseFiles(dir, pattern)
		if err != nil {
			return err
		}
		return os.Remove(files[0])
	}
}

// databaseFiles returns the database files that match a pattern, oldest first. It is an error if
// none match.
func databaseFiles(dir, pattern string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "db", pattern))
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("there is no %s in %s", pattern, dir)
	}
	slices.Sort(files)
	return files, err
}

func flipMiddle(b []byte) []byte {
	b[len(b)/2] ^= 0x10
	return b
}

// flipTable corrupts some data blocks of a table, but not its index and footer.
func flipTable(b []byte) []byte {
	rng := rand.New(rand.NewPCG(32, 1))
	for range 1 + len(b)/16384 {
		b[rng.IntN(len(b)*3/4)] ^= 1 << rng.IntN(8)
	}
	return b
}
