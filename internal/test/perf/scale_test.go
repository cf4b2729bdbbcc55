//go:build system

package perf

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/bits"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/ring"
)

var (
	scaleNodes       = flag.Int("scale-nodes", 0, "processes in TestScale, from 12 to 60; 0 skips it")
	scaleKeys        = flag.Int("scale-keys", 100_000, "keys in TestScale")
	scaleRemoveAfter = flag.Duration("scale-remove-after", 20*time.Second, "--auto-remove of the nodes in TestScale; 0 keeps the default, and skips the steps that wait for it")
)

// scaleZones is the number of zones. It equals n, so two nodes of one zone share no partition.
const scaleZones = 3

// TestScale measures what a node costs in a cluster of many processes, and checks that the cluster
// copes with dead members. Each step continues with the cluster that the previous one has left. The
// limits are counts, so they hold on a busy machine too.
func TestScale(t *testing.T) {
	if *scaleNodes == 0 {
		t.Skip("run make bench-scale, or pass -scale-nodes")
	}
	require.GreaterOrEqual(t, *scaleNodes, 12, "-scale-nodes")
	require.LessOrEqual(t, *scaleNodes, 60, "-scale-nodes")
	c := &scaleCluster{t: t, web: &http.Client{Transport: &http.Transport{}}}
	defer c.web.CloseIdleConnections()
	defer func() {
		fmt.Printf("\n| %d processes, %d keys | measured | must |\n| --- | --- | --- |\n%s\n", *scaleNodes, *scaleKeys, c.table.String())
	}()

	c.start()
	idleGossip := c.awaitQuietGossip()
	c.measureIdle()
	c.measureWatcher()
	c.measureSetting(idleGossip)
	c.loadKeys()
	c.measureRequests()
	c.measureSeries()
	c.measureStaleReads(c.live[1])

	dead := c.live[len(c.live)-1]
	c.checkWithDeadMember(dead)
	if *scaleRemoveAfter > 0 {
		c.checkSelfHealing(dead)
		c.checkZoneOutage()
	}
}

// scaleCluster is the cluster of TestScale, and its results so far. Requests go to the first node,
// which is never stopped.
type scaleCluster struct {
	t     *testing.T
	web   *http.Client
	live  []*proc.Process // the members that are meant to be running
	spare *proc.Process   // joins later
	zones map[*proc.Process]int
	table strings.Builder
}

// report adds a figure without a limit to the table.
func (c *scaleCluster) report(what, format string, args ...any) {
	fmt.Fprintf(&c.table, "| %s | %s | |\n", what, fmt.Sprintf(format, args...))
}

// require adds a result to the table, and fails the test if it is not as it must be.
func (c *scaleCluster) require(what, measured, must string, ok bool) {
	c.t.Helper()
	if !ok {
		c.t.Errorf("%s: got %s, want %s", what, measured, must)
		must += " (FAILED)"
	}
	fmt.Fprintf(&c.table, "| %s | %s | %s |\n", what, measured, must)
}

func (c *scaleCluster) requireAtMost(what string, measured, limit float64) {
	c.t.Helper()
	c.require(what, fmt.Sprintf("%.4g", measured), fmt.Sprint("at most ", limit), measured <= limit)
}

// requireSuccess adds the outcome of a step to the table, with the time since began.
func (c *scaleCluster) requireSuccess(what string, began time.Time, err error) {
	c.t.Helper()
	measured := fmt.Sprintf("after %.1f s", time.Since(began).Seconds())
	if err != nil {
		measured = strings.Join(strings.Fields(err.Error()), " ")
	}
	c.require(what, measured, "works", err == nil)
}

// must ends the test after an error in a step that is not being judged.
func (c *scaleCluster) must(err error) {
	c.t.Helper()
	require.NoError(c.t, err)
}

// await polls until check succeeds, and returns its last error after the limit.
func await(limit time.Duration, check func() error) error {
	return poll.Wait(limit, 500*time.Millisecond, check)
}

// send sends a request to a node, and returns the status and the body of the response.
func (c *scaleCluster) send(node *proc.Process, method, path, body string) (status int, response []byte) {
	c.t.Helper()
	request, err := http.NewRequestWithContext(c.t.Context(), method, node.URL()+path, strings.NewReader(body))
	c.must(err)
	request.Header.Set("Content-Type", "application/json")
	answer, err := c.web.Do(request)
	c.must(err)
	defer answer.Body.Close()
	response, err = io.ReadAll(answer.Body)
	c.must(err)
	return answer.StatusCode, response
}

// do sends a request to the first node, and expects status 200. It decodes the response into result,
// unless that is nil.
func (c *scaleCluster) do(method, path, body string, result any) error {
	c.t.Helper()
	status, response := c.send(c.live[0], method, path, body)
	if status != http.StatusOK {
		return fmt.Errorf("%s %s: %d %s", method, path, status, response)
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(response, result)
}

func inspected(nodes ...*proc.Process) []inspect.Node {
	var out []inspect.Node
	for _, p := range nodes {
		out = append(out, inspect.Node{Name: p.Name, URL: p.URL()})
	}
	return out
}

// sum adds up some metrics over some nodes.
func (c *scaleCluster) sum(nodes []*proc.Process, names ...string) float64 {
	c.t.Helper()
	total := 0.0
	for _, node := range inspected(nodes...) {
		metrics, err := node.Metrics(c.t.Context())
		c.must(err)
		for _, name := range names {
			total += metrics.Sum(name)
		}
	}
	return total
}

// growth returns by how much the sum of some counters grows while f runs, and how long that took.
func (c *scaleCluster) growth(nodes []*proc.Process, f func(), names ...string) (amount, seconds float64) {
	c.t.Helper()
	before := c.sum(nodes, names...)
	began := time.Now()
	f()
	amount = c.sum(nodes, names...) - before
	return amount, time.Since(began).Seconds()
}

// idle is the interval over which rates are measured.
func idle() { time.Sleep(4 * time.Second) }

// launch starts nodes, and waits until they are ready.
func (c *scaleCluster) launch(nodes ...*proc.Process) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	return proc.StartAll(ctx, nodes)
}

func (c *scaleCluster) start() {
	all, err := proc.Loopback(binary, c.t.TempDir(), "scale", *scaleNodes)
	c.must(err)
	c.spare, err = proc.NewNode(all[0], len(all)+1)
	c.must(err)
	c.live = slices.Clone(all)
	all = append(all, c.spare)
	c.t.Cleanup(func() { inspect.End(c.t, all...) })

	c.zones = map[*proc.Process]int{}
	for i, p := range all {
		c.zones[p] = min(i, len(c.live)-1) % scaleZones // the spare takes the place of the last member
		p.Args = []string{"--zone", fmt.Sprint("z", c.zones[p]), "--cache", "16MiB"}
		if *scaleRemoveAfter > 0 {
			p.Args = append(p.Args, "--auto-remove", scaleRemoveAfter.String())
		}
	}
	began := time.Now()
	c.must(c.launch(c.live...))
	c.report("time to form the cluster", "%.1f s", time.Since(began).Seconds())
}

// awaitQuietGossip waits until the announcements of the first ring are over. It returns the bytes per
// second that a node then sends in probes, on average.
func (c *scaleCluster) awaitQuietGossip() (rate float64) {
	c.must(await(time.Minute, func() error {
		sent, seconds := c.growth(c.live, idle, "rondo_gossip_packet_bytes_total")
		rate = sent / seconds / float64(len(c.live))
		if rate > 700 {
			return fmt.Errorf("gossip goes on at %.0f bytes per second and node", rate)
		}
		return nil
	}))
	return rate
}

func (c *scaleCluster) measureIdle() {
	nodes := float64(len(c.live))
	var cores float64
	traffic, seconds := c.growth(c.live, func() {
		before := cpu(c.t, c.live...)
		began := time.Now()
		idle()
		cores = quotient(cpu(c.t, c.live...)-before, time.Since(began))
	}, "rondo_peer_sent_bytes_total", "rondo_peer_received_bytes_total", "rondo_gossip_packet_bytes_total")
	c.report("CPU of an idle node", "%.1f %% of a core", 100*cores/nodes)
	c.report("traffic that it sends, without full state syncs of gossip", "%.1f kB/s", traffic/seconds/nodes/1000)
}

func (c *scaleCluster) measureWatcher() {
	response, err := c.web.Get(c.live[0].URL() + "/v1/watch/flags?wait=30s")
	c.must(err)
	defer response.Body.Close()
	first, err := bufio.NewReader(response.Body).ReadString('\n')
	require.Equal(c.t, http.StatusOK, response.StatusCode, "watch: %s", first)
	require.NoError(c.t, err)

	time.Sleep(time.Second) // the first polls are not held
	calls, seconds := c.growth(c.live[:1], idle, "rondo_peer_requests_total")
	c.requireAtMost("calls per second of an idle node with a watcher", calls/seconds, 60)
}

// measureSetting adds the index that measureRequests uses.
func (c *scaleCluster) measureSetting(idleGossip float64) {
	sent, seconds := c.growth(c.live, func() {
		c.must(c.do("PUT", "/v1/buckets/users", `{"index":["mail"]}`, nil))
		idle()
	}, "rondo_gossip_packet_bytes_total")
	c.report("gossip for one changed setting", "%.1f kB per node", (sent/float64(len(c.live))-idleGossip*seconds)/1000)
}

func userKey(number int) string   { return fmt.Sprintf("u%07d", number) }
func userValue(number int) string { return fmt.Sprintf(`{"mail":"m%d"}`, number) }

func (c *scaleCluster) loadKeys() {
	const batchSize = 1000
	for from := 0; from < *scaleKeys; from += batchSize {
		var puts []string
		for i := from; i < min(from+batchSize, *scaleKeys); i++ {
			puts = append(puts, fmt.Sprintf(`{"put":%q,"value":%s}`, userKey(i), userValue(i)))
		}
		c.must(c.do("POST", "/v1/kv/users?timeout=30s", "["+strings.Join(puts, ",")+"]", nil))
	}
}

// callsPer returns how many calls between any two nodes a client request causes, on average.
func (c *scaleCluster) callsPer(requests int, request func(i int)) float64 {
	calls, _ := c.growth(c.live, func() {
		for i := range requests {
			request(i)
		}
	}, "rondo_peer_calls_total")
	return calls / float64(requests)
}

func (c *scaleCluster) measureRequests() {
	c.report("calls per read", "%.1f", c.callsPer(300, func(i int) {
		c.must(c.do("GET", "/v1/kv/users/"+userKey(i), "", nil))
	}))
	c.report("calls per write", "%.1f", c.callsPer(300, func(i int) {
		c.must(c.do("PUT", "/v1/kv/users/"+userKey(i), userValue(i), nil))
	}))

	query := url.Values{"limit": {"100"}}
	nextPage := func(int) {
		var page api.Page[json.RawMessage]
		c.must(c.do("GET", "/v1/kv/users?"+query.Encode(), "", &page))
		if len(page.Keys) != 100 {
			c.t.Fatalf("a page has %d keys, want 100", len(page.Keys))
		}
		query.Set("cursor", page.Cursor)
	}
	c.requireAtMost("calls for the first page of 100 keys", c.callsPer(1, nextPage), 10)
	c.requireAtMost("calls per page of 100 keys, for the next 20", c.callsPer(20, nextPage), 10)

	c.report("calls per index query", "%.1f", c.callsPer(20, func(i int) {
		var page api.Page[json.RawMessage]
		c.must(c.do("GET", fmt.Sprint("/v1/kv/users?by=mail&is=m", i), "", &page))
		if len(page.Keys) != 1 {
			c.t.Fatalf("an index query found %d keys, want 1", len(page.Keys))
		}
	}))
}

func (c *scaleCluster) measureSeries() {
	metrics, err := inspected(c.live[0])[0].Metrics(c.t.Context())
	c.must(err)
	c.requireAtMost("metric series of the node that served these requests", float64(len(metrics)), 1500)
}

// keysOf returns keys of a bucket that a node owns.
func (c *scaleCluster) keysOf(node *proc.Process, bucket string, count int) []string {
	var current api.Ring
	c.must(c.do("GET", "/v1/cluster/ring", "", &current))
	shift := 64 - bits.TrailingZeros(uint(len(current.Partitions)))
	var keys []string
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprint("k", i)
		partition := ring.NewKey(bucket, key).Token >> shift
		if slices.Contains(current.Partitions[partition].Owners, node.Name) {
			keys = append(keys, key)
		}
	}
	return keys
}

// members returns the members of the ring, as the first node sees them.
func (c *scaleCluster) members() []api.Member {
	var cluster api.Cluster
	c.must(c.do("GET", "/v1/cluster", "", &cluster))
	return slices.DeleteFunc(cluster.Members, func(m api.Member) bool { return m.State != "member" })
}

// kill kills members, and waits until the first node considers them dead.
func (c *scaleCluster) kill(nodes ...*proc.Process) {
	c.must(proc.KillAll(nodes))
	c.live = slices.DeleteFunc(c.live, func(p *proc.Process) bool { return slices.Contains(nodes, p) })
	c.must(await(time.Minute, func() error {
		for _, member := range c.members() {
			killed := slices.ContainsFunc(nodes, func(p *proc.Process) bool { return p.Name == member.Name })
			if killed && member.Health != "dead" {
				return fmt.Errorf("%s is still %s", member.Name, member.Health)
			}
		}
		return nil
	}))
}

// measureStaleReads reads keys through a node as soon as it is ready. They were written while it
// was down.
func (c *scaleCluster) measureStaleReads(away *proc.Process) {
	keys := c.keysOf(away, "missed", 200)
	c.must(away.Kill())
	for _, key := range keys {
		c.must(c.do("PUT", "/v1/kv/missed/"+key, "1", nil))
	}
	c.must(c.launch(away))

	stale := 0
	for _, key := range keys {
		status, response := c.send(away, "GET", "/v1/kv/missed/"+key+"?r=1", "")
		if status == http.StatusNotFound {
			stale++
		} else if status != http.StatusOK {
			c.t.Fatalf("read %s: got %d %s, want status 200", key, status, response)
		}
	}
	c.require("stale r=1 reads through a node that has just returned", fmt.Sprintf("%d of %d", stale, len(keys)), "under 1 %", 100*stale < len(keys))
}

// checkWithDeadMember kills a member, and checks what must not depend on it. It leaves tombstones that
// cannot be collected while that node is a member.
func (c *scaleCluster) checkWithDeadMember(dead *proc.Process) {
	keys := c.keysOf(dead, "deleted", 50)
	for _, key := range keys {
		c.must(c.do("PUT", "/v1/kv/deleted/"+key, "1", nil))
	}
	c.kill(dead)
	for _, key := range keys {
		c.must(c.do("DELETE", "/v1/kv/deleted/"+key, "", nil))
	}

	began := time.Now()
	c.requireSuccess("one member dead: create a linearizable bucket and write to it", began, errors.Join(
		c.do("PUT", "/v1/buckets/locks", `{"consistency":"linearizable"}`, nil),
		c.do("PUT", "/v1/kv/locks/k", "1", nil),
	))
	began = time.Now()
	c.requireSuccess("one member dead: drop that bucket", began, c.dropBucket("locks", "k"))
	began = time.Now()
	unrelated := c.live[1+slices.IndexFunc(c.live[1:], func(p *proc.Process) bool { return c.zones[p] == c.zones[dead] })]
	c.requireSuccess("one member dead: safe-to-stop and restart of an unrelated node", began, c.restart(unrelated))

	if got := len(c.members()); got != *scaleNodes {
		c.t.Errorf("members: got %d, want %d; %s was removed too early: raise -scale-remove-after",
			got, *scaleNodes, dead.Name)
	}
}

// dropBucket drops a bucket, and checks that one of its keys is gone.
func (c *scaleCluster) dropBucket(bucket, key string) error {
	if err := c.do("DELETE", "/v1/buckets/"+bucket+"?drop=true", "", nil); err != nil {
		return err
	}
	status, response := c.send(c.live[0], "GET", "/v1/kv/"+bucket+"/"+key, "")
	if status != http.StatusNotFound {
		return fmt.Errorf("a key of the dropped bucket reads as %d %s", status, response)
	}
	return nil
}

// restart restarts a node once that is safe.
func (c *scaleCluster) restart(node *proc.Process) error {
	err := await(10*time.Second, func() error { return c.do("GET", "/v1/cluster/safe-to-stop?node="+node.Name, "", nil) })
	if err != nil {
		return err
	}
	c.must(node.Stop(30 * time.Second))
	return c.launch(node)
}

// awaitSettled waits until exactly the live nodes own the ring, and all replicas are equal.
func (c *scaleCluster) awaitSettled(limit time.Duration) error {
	var names []string
	for _, p := range c.live {
		names = append(names, p.Name)
	}
	return await(limit, func() error {
		if _, err := inspect.Settled(c.t.Context(), inspected(c.live...), names...); err != nil {
			return err
		}
		return inspect.Equal(c.t.Context(), inspected(c.live...))
	})
}

// checkSelfHealing waits for the removal of a dead member and for what follows it, without an operator.
func (c *scaleCluster) checkSelfHealing(dead *proc.Process) {
	began := time.Now()
	err := c.awaitSettled(*scaleRemoveAfter + time.Minute)
	c.requireSuccess("then, without an operator: "+dead.Name+" is removed, and all keys have n replicas", began, err)

	began = time.Now()
	c.requireSuccess("then: all tombstones are collected", began, await(90*time.Second, func() error {
		for _, node := range inspected(c.live...) {
			tombstones, err := inspect.Ask(c.t.Context(), node, admin.TombstoneStatus)
			if err != nil {
				return err
			}
			if tombstones.Waiting > 0 {
				return fmt.Errorf("%s has %d tombstones: %s", node.Name, tombstones.Waiting, tombstones.BlockedBy)
			}
		}
		return nil
	}))

	began = time.Now()
	c.must(c.launch(c.spare))
	c.live = append(c.live, c.spare)
	c.requireSuccess("then: a new node joins", began, c.awaitSettled(time.Minute))
}

// checkZoneOutage kills all nodes of one zone, for half as long again as the removal time.
func (c *scaleCluster) checkZoneOutage() {
	var before, after api.Ring
	c.must(c.do("GET", "/v1/cluster/ring", "", &before))
	members := len(c.members())
	c.kill(slices.DeleteFunc(slices.Clone(c.live), func(p *proc.Process) bool { return c.zones[p] != 1 })...)
	outage := *scaleRemoveAfter * 3 / 2
	time.Sleep(outage) // nothing must happen, so there is no condition to wait for

	c.must(c.do("GET", "/v1/cluster/ring", "", &after))
	measured := fmt.Sprintf("%d members removed, %d new ring versions", members-len(c.members()), after.Ring-before.Ring)
	c.require(fmt.Sprint("one of three zones dead for ", outage), measured, "no member removed", after.Ring == before.Ring)
}
