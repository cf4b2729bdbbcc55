//go:build system

package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/balancer"
	"github.com/rondodb/rondo/internal/test/poll"
)

// F9: seven nodes are split into three and four. As soon as health lists the other side as down, both
// sides accept every sloppy write at the first attempt, even without an owner. After the partition
// heals, each write is present, or replaced by the bucket's rule.
func TestBothSidesAcceptSloppyWrites(t *testing.T) {
	t.Parallel()
	balancer.Need(t)
	n, nodes := namespaces(t, 7)
	c := startSplitCluster(nodes)
	buckets := []*splitBucket{
		{name: "siblings", resolve: "siblings", want: []string{"minority", "majority"}},
		{name: "lww", resolve: "lww", want: []string{"majority"}},
		{name: "siblings-batch", resolve: "siblings", batch: true, want: []string{"minority", "majority"}},
		{name: "lww-batch", resolve: "lww", batch: true, want: []string{"majority"}},
	}
	for _, b := range buckets {
		c.fill(b)
	}
	proxiedKey := c.keyOwnedWithin(proxiedBucket, c.majority)

	n.cut(c.minority, c.majority)
	c.awaitListedDown(c.majority, c.minority)
	for _, b := range buckets {
		c.replaceAll(b, c.minority, "minority")
	}
	c.awaitListedDown(c.minority, c.majority)
	for _, b := range buckets {
		c.replaceAll(b, c.majority, "majority")
	}
	c.checkProxiesOfMinority(proxiedKey)

	n.heal()
	c.awaitAllAlive(time.Minute)
	for _, b := range buckets {
		c.awaitResolved(b)
	}
}

// splitCluster is a secured cluster with two sides, each of which has all owners of some keys.
type splitCluster struct {
	*cluster
	minority []*proc.Process
	majority []*proc.Process
	secret   *secret.Secret
	clients  map[*proc.Process]*client.Client
}

// splitBucket is a bucket in which both sides replace the same versions.
type splitBucket struct {
	name    string
	resolve string
	batch   bool
	want    []string // the values of each key in the end

	keys     []string
	contexts []string // of the keys, from before the partition
}

// maxKeySearch limits the search for a key with certain owners. So many keys cover every partition.
const maxKeySearch = 20_000

func startSplitCluster(nodes *cluster) *splitCluster {
	c := &splitCluster{cluster: nodes, secret: nodes.secure(), clients: map[*proc.Process]*client.Client{}}
	c.start()
	for _, p := range c.nodes {
		one, err := adminClient(p, proxyPatience)
		c.must(err)
		c.t.Cleanup(one.Close)
		c.clients[p] = one
	}

	for _, key := range numbered("side", maxKeySearch) {
		previousMajority := c.majority
		c.minority = c.ownersOf(proxiedBucket, key)
		c.majority = nodesExcept(c.nodes, c.minority)
		sharesNoOwnerWithPreviousKey := len(nodesExcept(c.minority, previousMajority)) == 0
		if sharesNoOwnerWithPreviousKey {
			return c
		}
	}
	c.t.Fatal("no two keys have disjoint owners")
	return nil
}

func nodesExcept(nodes, except []*proc.Process) []*proc.Process {
	return slices.DeleteFunc(slices.Clone(nodes), func(p *proc.Process) bool { return slices.Contains(except, p) })
}

func (c *splitCluster) ownersOf(bucket, key string) (owners []*proc.Process) {
	explained, err := admin.Explain(c.t.Context(), c.clients[c.nodes[0]], bucket, key)
	c.must(err)
	for _, replica := range explained.Replicas {
		if replica.Role == "owner" {
			owners = append(owners, c.nodes[slices.Index(c.names(), replica.Node)])
		}
	}
	return owners
}

// keyOwnedWithin returns a key that has all its owners on one side.
func (c *splitCluster) keyOwnedWithin(bucket string, side []*proc.Process) string {
	for _, key := range numbered("one-sided", maxKeySearch) {
		if len(nodesExcept(c.ownersOf(bucket, key), side)) == 0 {
			return key
		}
	}
	c.t.Fatal("no key has all its owners on one side")
	return ""
}

// fill creates the bucket and its keys.
func (c *splitCluster) fill(b *splitBucket) {
	one := c.clients[c.nodes[0]]
	_, err := admin.SetBucket(c.t.Context(), one, b.name, api.Bucket{N: 3, Resolve: b.resolve, Sloppy: true})
	c.must(err)
	b.keys = append(numbered("key", 40), c.keyOwnedWithin(b.name, c.minority), c.keyOwnedWithin(b.name, c.majority))
	for _, key := range b.keys {
		written, err := one.Put(c.t.Context(), b.name, key, []byte("before"))
		c.must(err)
		b.contexts = append(b.contexts, written.Context)
	}
}

// awaitListedDown waits until the health of every node in by lists exactly the nodes in gone as down.
func (c *splitCluster) awaitListedDown(gone, by []*proc.Process) {
	c.until(time.Minute, func(ctx context.Context) error {
		for _, p := range by {
			health, err := admin.Health(ctx, c.clients[p])
			if err != nil {
				return err
			}
			for _, other := range c.nodes {
				if slices.Contains(health.Down, other.Name) != slices.Contains(gone, other) {
					return fmt.Errorf("%s lists %v as down", p.Name, health.Down)
				}
			}
		}
		return nil
	})
}

// replaceAll writes a value with a TTL to all keys, through the nodes of one side.
func (c *splitCluster) replaceAll(b *splitBucket, side []*proc.Process, value string) {
	if b.batch {
		c.replaceInBatch(b, side[0], value)
		return
	}
	ownerless := 0
	for i, key := range b.keys {
		one := c.clients[side[i%len(side)]].With(client.Options{Context: b.contexts[i], TTL: time.Hour})
		written, err := one.Put(c.t.Context(), b.name, key, []byte(value))
		require.NoError(c.t, err, "%s/%s in the %s", b.name, key, value)
		if written.Receipt.Fallbacks == written.Receipt.Acked {
			ownerless++
		}
	}
	assert.Positive(c.t, ownerless, "writes to %s without an owner in the %s", b.name, value)
}

func (c *splitCluster) replaceInBatch(b *splitBucket, through *proc.Process, value string) {
	var batch []api.Operation
	for i, key := range b.keys {
		batch = append(batch, api.Operation{Key: api.Key(key), Value: api.Value{Data: []byte(value)}, Context: b.contexts[i], TTL: "1h"})
	}
	results, err := c.clients[through].Batch(c.t.Context(), b.name, batch)
	c.must(err)
	for i, result := range results {
		require.Equal(c.t, http.StatusOK, result.Status, "%s/%s in the %s: %s", b.name, b.keys[i], value, result.Detail)
	}
}

// checkProxiesOfMinority writes a key through proxies that reach none of its owners, and no ready node.
func (c *splitCluster) checkProxiesOfMinority(key string) {
	to := backends{secret: c.secret}
	for _, p := range c.minority {
		to.addresses = append(to.addresses, fmt.Sprint(p.Host, ":", p.HTTP))
		c.awaitStatus(p, "/readyz", http.StatusServiceUnavailable)
	}
	for _, config := range append(slices.Clone(allProxies), balancer.Compose) {
		p := startProxy(c.t, config, to)
		p.awaitEmptyBackend("nodes")

		plain := p.newPlainClient(proxyPatience)
		body, err := plain.do(http.MethodPut, proxiedPath+key+"?sloppy=true&timeout=30s", "1")
		p.must(err)
		var written api.Object
		p.must(json.Unmarshal(body, &written))
		assert.Equal(c.t, written.Receipt.Acked, written.Receipt.Fallbacks, config)

		sloppy := p.newClient(p.clientConfig(proxyPatience)).With(client.Options{Sloppy: new(true)})
		_, err = sloppy.Put(c.t.Context(), proxiedBucket, key, []byte("3"))
		p.must(err)

		cli := exec.CommandContext(c.t.Context(), binary, "put", proxiedBucket, key, "4", "--sloppy", "--node", p.url(), "--secret-file", c.nodes[0].SecretFile)
		output, err := cli.CombinedOutput()
		assert.NoError(c.t, err, config)
		assert.Contains(c.t, string(output), "fallback replicas only", config)
	}
}

// awaitResolved waits until the owners have exactly the expected values, and checks their TTL.
func (c *splitCluster) awaitResolved(b *splitBucket) {
	strict := c.clients[c.nodes[0]].With(client.Options{R: "all", Sloppy: new(false)})
	want := slices.Sorted(slices.Values(b.want))
	for _, key := range b.keys {
		var object *api.Object
		c.until(repairTime, func(ctx context.Context) (err error) {
			object, err = strict.Get(ctx, b.name, key)
			if err != nil {
				return err
			}
			var got []string
			for _, value := range object.Values {
				got = append(got, string(value.Data))
			}
			slices.Sort(got)
			return poll.Expect(slices.Equal(want, got), "%s/%s has %q, want %q", b.name, key, got, want)
		})
		for _, value := range object.Values {
			assert.WithinDuration(c.t, value.Modified.Add(time.Hour), value.Expires, time.Minute, "%s/%s", b.name, key)
		}
	}
}
