//go:build system

package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	grayDetectionTime = 15 * time.Second // from a fault until health names it
	grayRecoveryTime  = 30 * time.Second // from its end until the cluster is healthy
	grayFailoverTime  = 10 * time.Second // from a stop until all buckets work
)

// grayBuckets has a bucket of each type.
var grayBuckets = map[string]api.Bucket{
	"siblings":     {N: 3, Resolve: "siblings"},
	"lww":          {N: 3, Resolve: "lww"},
	"merge":        {N: 3, Resolve: "merge"},
	"linearizable": {N: 3, Resolve: "siblings", Consistency: api.Linearizable},
}

// gray is the fixture of the tests of gray faults: three nodes with keys in each type of bucket.
type gray struct {
	*cluster
	victim *proc.Process  // n3
	app    *client.Client // uses n2
	keys   []string       // written to each bucket so far
}

func newGray(c *cluster) *gray {
	return &gray{cluster: c, victim: c.nodes[2], app: c.clientFor(c.nodes[1])}
}

// start starts the nodes, and fills the buckets.
func (g *gray) start() {
	g.t.Helper()
	g.cluster.start()
	for name, settings := range grayBuckets {
		g.until(readyTime, func(ctx context.Context) error {
			return second(admin.SetBucket(ctx, g.app, name, settings))
		})
	}
	g.writeKeys(readyTime)
	g.awaitHealthy()
}

// eachKey retries a request for each key in each bucket. All must succeed within the limit.
func (g *gray) eachKey(limit time.Duration, request func(ctx context.Context, bucket, key string) error) {
	g.t.Helper()
	deadline := time.Now().Add(limit)
	for bucket := range grayBuckets {
		for _, key := range g.keys {
			err := poll.WaitContext(g.t.Context(), time.Until(deadline), pollTick, func(ctx context.Context) error {
				return request(ctx, bucket, key)
			})
			require.NoError(g.t, err, "%s/%s", bucket, key)
		}
	}
}

// writeKeys adds keys to each bucket, and reads all keys.
func (g *gray) writeKeys(limit time.Duration) {
	g.t.Helper()
	added := numbered(fmt.Sprint("key-", len(g.keys)), 6)
	g.keys = append(g.keys, added...)
	g.eachKey(limit, func(ctx context.Context, bucket, key string) error {
		if slices.Contains(added, key) {
			if _, err := g.app.Put(ctx, bucket, key, []byte(`{"a":1}`)); err != nil {
				return err
			}
		}
		return g.readKey(ctx, bucket, key)
	})
}

// readKey fails the test if a key is missing. Other errors are returned, because they may be retried.
func (g *gray) readKey(ctx context.Context, bucket, key string) error {
	object, err := g.app.Get(ctx, bucket, key)
	if err != nil {
		return err
	}
	require.NotEmpty(g.t, object.Values, "%s/%s is lost", bucket, key)
	return nil
}

// keepWriting writes values of several packets through n1 and n2, slowly, until the test ends.
func (g *gray) keepWriting() {
	for _, p := range g.nodes[:2] {
		one := g.clientFor(p).With(client.Options{ContentType: "text/plain"})
		g.t.Cleanup(background(g.t.Context(), func(ctx context.Context) {
			for wait(ctx, 250*time.Millisecond) {
				_, _ = one.Put(ctx, "lww", p.Name, bulkValue(p.Name)[:4096]) // some faults make it fail
			}
		}))
	}
}

// healthCheck reports whether health shows what a test waits for.
type healthCheck func(*api.ClusterHealth) bool

// impaired expects an impairment with this cause on one of the nodes.
func impaired(cause string, nodes ...string) healthCheck {
	return func(health *api.ClusterHealth) bool {
		return slices.ContainsFunc(health.Impairments, func(i api.Impairment) bool {
			return i.Cause == cause && slices.Contains(nodes, i.Node)
		})
	}
}

// awaitHealth waits until n1 and n2 report the status and pass the checks. It returns n2's report.
func (g *gray) awaitHealth(status string, checks ...healthCheck) (health *api.ClusterHealth) {
	g.t.Helper()
	took := g.until(grayDetectionTime, func(ctx context.Context) (err error) {
		for _, p := range g.nodes[:2] {
			health, err = expectHealth(ctx, p, status, checks...)
			if err != nil {
				return err
			}
		}
		return nil
	})
	g.t.Logf("detected after %v: %s", took.Round(time.Millisecond), health.Message)
	return health
}

// expectHealth returns a node's report if it has the status and passes the checks.
func expectHealth(ctx context.Context, p *proc.Process, status string, checks ...healthCheck) (*api.ClusterHealth, error) {
	health, err := inspect.Ask(ctx, adminAPI(p), admin.Health)
	if err != nil {
		return nil, err
	}
	matches := health.Status == status
	for _, check := range checks {
		matches = matches && check(health)
	}
	return health, poll.Expect(matches, "%s reports %+v", p.Name, *health)
}

// awaitHealthy waits until all nodes are ready and report a healthy cluster, and then reads all keys.
func (g *gray) awaitHealthy() {
	g.t.Helper()
	unimpaired := func(health *api.ClusterHealth) bool { return len(health.Impairments) == 0 }
	took := g.until(grayRecoveryTime, func(ctx context.Context) error {
		for _, p := range g.nodes {
			if err := p.WaitReady(ctx); err != nil {
				return err
			}
			if _, err := expectHealth(ctx, p, "healthy", unimpaired); err != nil {
				return err
			}
		}
		return nil
	})
	g.t.Logf("healthy after %v", took.Round(time.Millisecond))
	g.eachKey(readyTime, g.readKey)
}

// checkStopRefused checks that n1 is not safe to stop, and that the upgrade script leaves it running.
func (g *gray) checkStopRefused() {
	g.t.Helper()
	for _, p := range g.nodes[:2] {
		answer, err := askToStopFirst(g.t.Context(), p)
		g.must(err)
		assert.False(g.t, answer.Safe, "%s says that n1 is safe to stop", p.Name)
	}
	out, err := g.upgrade(3 * time.Second)
	assert.Error(g.t, err)
	assert.Contains(g.t, out, "cannot be stopped within")
	assert.Contains(g.t, out, "n1 was not restarted")
	assert.NotContains(g.t, out, "docker compose up")
}

// checkStopAtFirstYes stops n1 as soon as it or n2 allows that, checks that all buckets still work,
// and starts it again.
func (g *gray) checkStopAtFirstYes() {
	g.t.Helper()
	took := g.until(grayRecoveryTime, func(ctx context.Context) error {
		var reasons []string
		for _, p := range g.nodes[:2] {
			answer, err := askToStopFirst(ctx, p)
			if err != nil || answer.Safe {
				return err
			}
			reasons = append(reasons, answer.Reasons...)
		}
		return fmt.Errorf("n1 is not safe to stop: %q", reasons)
	})
	g.t.Logf("n1 is safe to stop after %v", took.Round(time.Millisecond))
	g.stop(g.nodes[0])
	g.writeKeys(grayFailoverTime)
	g.restart(g.nodes[0])
}

// askToStopFirst asks a node whether n1 is safe to stop.
func askToStopFirst(ctx context.Context, p *proc.Process) (*api.SafeToStop, error) {
	return inspect.Ask(ctx, adminAPI(p), func(ctx context.Context, c *client.Client) (*api.SafeToStop, error) {
		return admin.SafeToStop(ctx, c, "n1")
	})
}

// upgrade runs the shipped upgrade script with testdata/docker, and returns its output. patience
// replaces the time for which the script waits until a node is safe to stop.
func (g *gray) upgrade(patience time.Duration) (string, error) {
	g.t.Helper()
	dir := g.t.TempDir()
	script := filepath.Join(dir, "compose-upgrade.sh")
	g.must(os.Symlink(g.absolute("../../../deploy/compose-upgrade.sh"), script))
	g.must(os.WriteFile(filepath.Join(dir, ".env"), nil, 0o600))
	g.must(os.Mkdir(filepath.Join(dir, ".secrets"), 0o700))

	cmd := exec.CommandContext(g.t.Context(), "sh", script, "--settings")
	cmd.Env = []string{
		"PATH=" + g.absolute("testdata") + ":" + os.Getenv("PATH"),
		"HOME=" + dir,
		"PROGRAM=" + binary,
		"PATIENCE=" + patience.String(),
	}
	for _, p := range g.nodes {
		cmd.Env = append(cmd.Env, "URL_"+p.Name+"="+p.URL())
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (g *gray) absolute(path string) string {
	g.t.Helper()
	path, err := filepath.Abs(path)
	g.must(err)
	return path
}

// withWrongClock gives a node a program whose clock is two hours ahead while the returned file exists.
// Go ignores libfaketime, and time namespaces cannot shift the wall clock.
func (g *gray) withWrongClock(p *proc.Process) (trigger string) {
	g.t.Helper()
	dir := g.t.TempDir()
	original := g.absolute("../../../node/config.go")
	source, err := os.ReadFile(original)
	g.must(err)
	before, after, found := strings.Cut(string(source), "now: time.Now")
	require.True(g.t, found, "%s no longer sets the node's clock", original)
	edited := filepath.Join(dir, "config.go")
	g.must(os.WriteFile(edited, []byte(before+"now: wrongNow"+after), 0o600))

	files := map[string]string{original: edited}
	files[g.absolute("../../../node/wrong_clock.go")] = g.absolute("testdata/wrong_clock.go")
	encoded, err := json.Marshal(map[string]any{"Replace": files})
	g.must(err)
	overlay := filepath.Join(dir, "overlay.json")
	g.must(os.WriteFile(overlay, encoded, 0o600))
	p.Binary, err = proc.Build(dir, "-overlay", overlay, "-ldflags=-w")
	g.must(err)

	trigger = filepath.Join(dir, "trigger")
	p.Env = append(p.Env, "WRONG_CLOCK="+trigger)
	return trigger
}

// withImage puts a node's data on a file system of its own.
func (g *gray) withImage(p *proc.Process) *image {
	g.t.Helper()
	needMounts(g.t, "mkfs.ext4", "fsfreeze", "cp")
	dir := mountDir(g.t)
	disk := newImage(g.t, filepath.Join(dir, "disk.0"), filepath.Join(dir, "mnt"))
	p.Data = filepath.Join(disk.mount, "data")
	g.adopt(p) // so that it ends before its disk is unmounted
	return disk
}

// fail makes reads and writes return I/O errors until the next cut.
func (i *image) fail() error {
	const shutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
	const flushJournal = 1      // EXT4_GOING_FLAGS_LOGFLUSH
	root, err := os.Open(i.mount)
	if err != nil {
		return err
	}
	err = unix.IoctlSetPointerInt(int(root.Fd()), shutdown, flushJournal)
	return errors.Join(err, root.Close())
}

// loseLargePackets drops large packets between a node and the others, as a link with a wrong MTU does.
func (n *network) loseLargePackets(p *proc.Process) {
	n.t.Helper()
	const rule = "add rule bridge faults loss ip saddr %v ip daddr %v meta length > 1400 drop\n"
	var script strings.Builder
	for _, other := range n.addr {
		fmt.Fprintf(&script, rule, n.addr[p], other)
		fmt.Fprintf(&script, rule, other, n.addr[p])
	}
	n.switchRules(script.String())
}
