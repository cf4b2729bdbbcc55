//go:build system

package e2e

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// regionGuides are the guides whose recipes build on each other, in order.
var regionGuides = []string{"multi-region.md", "failover.md"}

// The multi-region recipes run as written, in order, on one cluster. No request fails during planned
// changes, and only the forced failover loses acknowledged writes.
func TestRegionRecipes(t *testing.T) {
	t.Parallel()
	recipes := readRecipes(t, regionGuides...)
	run := func(env *recipeEnv, name string) {
		t.Helper()
		require.NotEmpty(t, recipes, "%v lack the recipe %q", regionGuides, name)
		require.Equal(t, name, recipes[0].name, "the next recipe in %v", regionGuides)
		t.Log(name)
		env.run(recipes[0].script)
		recipes = recipes[1:]
	}
	env := newRegionRecipeEnv(t, "eu", "us", "ap")
	eu, us, ap := env.nodes[0:3], env.nodes[3:6], env.nodes[6:9]
	eu[0].cli("buckets", "set", "locks", "--consistency", "linearizable")
	eu[0].cli("put", "locks", "report", "worker 7")
	written := &ledger{t: t}

	written.during(regionClient(t, "eu", env.nodes), func() { run(env, "Add a read replica region") })
	wantRegions(us[0], "eu primary 3 of 3", "us replica 3 of 3")
	written.check(us[0], "local")

	written.during(regionClient(t, "us", env.nodes), func() { run(env, "Migrate to another region without downtime") })
	wantRegions(us[0], "us primary 3 of 3")
	written.check(us[0], "local")

	written.during(regionClient(t, "us", env.nodes), func() { run(env, "Add a second primary region") })
	wantRegions(ap[0], "ap primary 3 of 3", "us primary 3 of 3")
	wantOutput(ap[0], []string{"put", "carts", "receipt", "1"}, "of 3 replicas", "in region ap")
	written.check(ap[0], "each")

	// A restore replaces the local writes of both regions.
	backup := t.TempDir()
	us[0].cli("backup", backup)
	us[0].cli("put", "carts", "k0", "changed in us")
	ap[0].cli("put", "carts", "k1", "changed in ap")
	wantOutput(us[0], []string{"restore", backup, "--overwrite"}, "restored 2 keys")
	written.check(ap[0], "local")

	// Region us is lost with a write that has not left it.
	for _, p := range ap {
		p.drain()
	}
	us[0].cli("put", "carts", "only-in-us", "1")
	for _, p := range us {
		p.kill()
	}
	for _, p := range ap {
		p.start()
	}
	for _, p := range ap {
		p.waitReady(30 * time.Second)
	}
	written.during(regionClient(t, "us", env.nodes), func() {
		run(env, "Back up during a region outage")
		run(env, "Force a failover after losing a region")
	})
	wantRegions(ap[0], "ap primary 3 of 3")
	written.check(ap[0], "local")
	wantOutput(ap[0], []string{"get", "locks", "report"}, "worker 7")

	run(env, "Recover writes from fenced nodes")
	wantOutput(ap[0], []string{"list", "carts-of-us", "--prefix", "only"}, "only-in-us")
	wantOutput(us[0], []string{"export", "locks", "--salvage"}, "worker 7")
	if out := ap[0].cli("list", "carts", "--prefix", "only"); strings.Contains(out, "only-in-us") {
		t.Errorf("keys: got %s, want no only-in-us from the fenced region", out)
	}
	if _, err := regionClient(t, "", us).Put(t.Context(), "carts", "late", []byte("1")); err == nil {
		t.Error("a fenced node has taken a write")
	}

	written.during(regionClient(t, "ap", ap), func() { run(env, "Fail back to the original region") })
	wantRegions(us[0], "ap primary 3 of 3", "us replica 3 of 3")
	awaitSettled(t, slices.Concat(ap, us)...)
	written.check(us[0], "local")
	eventually(t, 30*time.Second, func(ctx context.Context) error { // nodes look for events once a second
		// The exit code is 4 until the stopped nodes count as dead.
		out, err := exec.CommandContext(ctx, binary, "events", "--node", ap[0].url).CombinedOutput()
		for _, text := range []string{"A forced failover has fenced us1, us2, us3", "region us was removed", "region us was added as a replica"} {
			if !strings.Contains(string(out), text) {
				return fmt.Errorf("the events lack %q (%v):\n%s", text, err, out)
			}
		}
		return nil
	})
	const audited = "region us is removed, us1, us2 and us3 are dead and leave"
	if !slices.ContainsFunc(ap, func(p *process) bool { return strings.Contains(p.LogTail(10_000), audited) }) {
		t.Errorf("no audit log says %q", audited)
	}

	if len(recipes) > 0 {
		t.Errorf("this test does not run the recipe %q", recipes[0].name)
	}
}

// newRegionRecipeEnv creates three nodes per region, named after the region, and starts a cluster
// on those of the first region.
func newRegionRecipeEnv(t *testing.T, regions ...string) *recipeEnv {
	t.Helper()
	const size = 3
	rename := func(i int, p *proc.Process) {
		p.Name = regions[i/size] + strconv.Itoa(1+i%size)
		p.Data = filepath.Join(filepath.Dir(p.Data), p.Name)
		p.Log = p.Data + ".log"
	}
	env := &recipeEnv{t: t, dir: t.TempDir()}
	env.nodes = startClusterWith(t, size, func(i int, p *proc.Process) {
		rename(i, p)
		p.Args = []string{"--cache", "16MiB", "--partitions", "16"}
		p.Env = append(p.Env, "RONDO_REGION="+regions[0])
	})
	for i := size; i < size*len(regions); i++ {
		p := newNode(t, env.nodes[0], i+1)
		rename(i, p.Process)
		env.nodes = append(env.nodes, p)
	}
	var join []string
	for _, p := range env.nodes {
		join = append(join, net.JoinHostPort(p.Host, strconv.Itoa(p.Gossip)))
	}
	for _, p := range env.nodes[size:] {
		p.Join = join
	}
	env.backups = newBackups(t, env.nodes...)
	return env
}

// regionClient returns a client that prefers a region, and makes local requests.
func regionClient(t *testing.T, region string, nodes []*process) *client.Client {
	t.Helper()
	config := client.Config{Region: region, Timeout: 10 * time.Second}
	for _, p := range nodes {
		config.Nodes = append(config.Nodes, p.url)
	}
	c, err := client.New(config)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c.With(client.Options{R: "local", W: "local"})
}

func wantRegions(p *process, want ...string) {
	p.t.Helper()
	out := p.cli("region")
	var got []string
	for _, line := range strings.Split(strings.TrimSpace(out), "\n")[1:] {
		if !strings.HasPrefix(line, "Region ") { // those that are not part of the cluster
			cells := strings.Fields(line)[:5] // without the lag
			got = append(got, strings.Join(cells, " "))
		}
	}
	if !slices.Equal(got, want) {
		p.t.Fatalf("%s has the regions\n%s\nwant %q", p.Name, out, want)
	}
}

// wantOutput runs a command and checks that its output contains all the given texts.
func wantOutput(p *process, args []string, texts ...string) {
	p.t.Helper()
	out := p.cli(args...)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			p.t.Errorf("rondo %s: got\n%s\nwant %q in it", strings.Join(args, " "), out, text)
		}
	}
}

// ledger has the keys of the bucket carts whose writes were acknowledged.
type ledger struct {
	t    *testing.T
	keys []string
}

// during writes new keys while do runs, and checks that every write succeeds.
func (l *ledger) during(c *client.Client, do func()) {
	l.t.Helper()
	ctx, cancel := context.WithCancel(l.t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer cancel()
	writer.Go(func() {
		for {
			key := "k" + strconv.Itoa(len(l.keys))
			if _, err := c.Put(l.t.Context(), "carts", key, []byte(key)); err != nil {
				l.t.Errorf("write %s: %v", key, err)
				return
			}
			l.keys = append(l.keys, key)
			if !pause(ctx, pace()) {
				return
			}
		}
	})
	do()
}

// check waits until a node returns all keys at a consistency level. Local reads in a read replica
// may lag.
func (l *ledger) check(p *process, level string) {
	l.t.Helper()
	c := regionClient(l.t, "", []*process{p}).With(client.Options{R: level})
	eventually(l.t, 30*time.Second, func(ctx context.Context) error {
		for object, err := range c.GetAll(ctx, "carts", l.keys) {
			if err != nil {
				return err
			}
			if len(object.Values) != 1 || string(object.Values[0].Data) != string(object.Key) {
				return fmt.Errorf("%s shows %v for the acknowledged key %s", p.Name, object.Values, object.Key)
			}
		}
		return nil
	})
	l.t.Logf("%s shows all %d keys", p.Name, len(l.keys))
}
