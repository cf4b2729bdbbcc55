//go:build system

package burst

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	// minKeys keeps the requests for the largest values from all waiting for one key.
	minKeys = 4

	// waitLimit bounds the waits before and after a burst.
	waitLimit    = 30 * time.Second
	pollInterval = 50 * time.Millisecond
)

// bucketSettings holds the buckets of the rows. "items" is a DynamoDB table.
var bucketSettings = map[string]string{
	"docs":      `{"index":["t"]}`,
	"files":     `{"n":3}`,
	"remote":    `{"n":1,"index":["t"]}`,
	"sloppy":    `{"n":2,"sloppy":true}`,
	"grouped":   `{"group":"/"}`,
	"lww":       `{"resolve":"lww"}`,
	"merged":    `{"resolve":"merge"}`,
	"registers": `{"consistency":"linearizable"}`,
	"watched":   `{"n":3}`,
	"mixed":     `{"n":3}`,
	"feed":      `{"keep_changes":"48h"}`,
	"past":      `{"keep_history":"48h"}`,
	"items": `{"TableName":"items","BillingMode":"PAY_PER_REQUEST",
		"KeySchema":[{"AttributeName":"p","KeyType":"HASH"},{"AttributeName":"s","KeyType":"RANGE"}],
		"AttributeDefinitions":[{"AttributeName":"p","AttributeType":"S"},{"AttributeName":"s","AttributeType":"S"}]}`,
}

// cluster is three nodes with values of one size.
type cluster struct {
	setup    setup
	nodes    []*proc.Process
	targets  []*proc.Process // share the clients of a burst; the first node by default
	config   client.Config   // of the built-in admin
	http     *http.Client    // for the operator and the light client
	loadHTTP *http.Client    // for sustained loads

	cgroups      map[*proc.Process]cgroup
	killsAtStart map[*proc.Process]int // what the cgroup had counted when the node was last started
	isCPULimited bool

	size int    // of a value, in bytes
	keys int    // in each bucket
	text []byte // a JSON string that all requests share

	operator, heavy, light *api.User

	isUsable  bool              // false if the next cell must recreate the cluster
	tokens    map[string]string // $token of each bucket that exists
	probedRow string            // the last row whose request was sent alone
	bursts    int               // makes $new unique

	replacedAt string // $past
}

// newCluster prepares a cluster without starting it.
func newCluster(t *testing.T, s setup, size int) *cluster {
	dir := t.TempDir()
	nodes, err := proc.Loopback(*binary, dir, "burst", 3)
	require.NoError(t, err)
	if s.users {
		require.NoError(t, proc.Secure(nodes, filepath.Join(dir, "secret")))
	}
	cgroups := map[*proc.Process]cgroup{}
	for _, node := range nodes {
		cgroups[node] = newCgroup(t, s.memory)
		node.Prefix = cgroups[node].commandPrefix()
		node.Env = []string{"GOMEMLIMIT=", "GOGC=", "RONDO_DRAIN_DELAY=off"}
	}
	t.Cleanup(func() { assert.NoError(t, proc.KillAll(nodes)) })

	config, err := nodes[0].Client()
	require.NoError(t, err)
	if s.users {
		config.TLS.CurvePreferences = []tls.CurveID{tls.X25519} // handshakes take much of a cell's time
		config.TLS.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	}
	random := make([]byte, (size-len(`{"t":1,"text":""}`))/2)
	rand.Read(random)
	return &cluster{
		setup:        s,
		nodes:        nodes,
		targets:      nodes[:1],
		config:       config,
		http:         newHTTPClient(t, config.TLS, len(lightRequests), waitLimit),
		loadHTTP:     newHTTPClient(t, config.TLS, *clients, time.Minute+waitLimit), // outlasts the longest timeout of a request
		cgroups:      cgroups,
		killsAtStart: map[*proc.Process]int{},
		size:         size,
		keys:         max(minKeys, valuesPerBatch(size)),
		text:         fmt.Appendf(nil, `"%x"`, random),
	}
}

func newHTTPClient(t *testing.T, config *tls.Config, connections int, timeout time.Duration) *http.Client {
	transport := &http.Transport{TLSClientConfig: config, MaxIdleConnsPerHost: connections}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: timeout}
}

// limitCPU applies the setup's CPU limit. Between loads the nodes have none, so that they are filled sooner.
func (c *cluster) limitCPU(t *testing.T) {
	c.isCPULimited = true
	c.setCores(t, c.setup.cores)
}

func (c *cluster) unlimitCPU(t *testing.T) {
	c.isCPULimited = false
	c.setCores(t, 0)
}

func (c *cluster) setCores(t *testing.T, cores float64) {
	if c.setup.cores == 0 {
		return // such a setup does not need the cpu controller
	}
	for _, group := range c.cgroups {
		group.limitCPU(t, cores)
	}
}

// recreate starts the nodes without any earlier data, and adds the users and the light client's bucket.
func (c *cluster) recreate(t *testing.T) {
	require.NoError(t, proc.KillAll(c.nodes))
	for _, node := range c.nodes {
		require.NoError(t, os.RemoveAll(node.Data))
	}
	c.http.CloseIdleConnections()
	c.tokens = map[string]string{}
	c.probedRow = ""
	c.start(t, c.nodes...)

	var grants []string
	for bucket := range bucketSettings {
		grants = append(grants, "read "+bucket, "write "+bucket)
	}
	c.operator = c.addUser(t, "operator", "admin")
	c.heavy = c.addUser(t, "heavy", grants...)
	c.light = c.addUser(t, "light", "read light", "write light", "read light-large")
	c.mustSend(t, row{target: "PATCH /v1/buckets/light", body: `{"index":["t"]}`})
	c.awaitLightClient(t)
}

// start starts nodes under the CPU limit, from which Go derives its number of processors.
func (c *cluster) start(t *testing.T, nodes ...*proc.Process) {
	if !c.isCPULimited {
		c.limitCPU(t)
		defer c.unlimitCPU(t)
	}
	for _, node := range nodes {
		c.killsAtStart[node] = c.cgroups[node].kills()
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	err := proc.StartAll(ctx, nodes)
	for _, node := range nodes {
		require.False(t, c.wasKilled(node), "%s was KILLED for lack of memory while it started", node.Name)
	}
	require.NoError(t, err)
}

// awaitLightClient waits until each running node serves the light client.
func (c *cluster) awaitLightClient(t *testing.T) {
	for _, node := range c.running() {
		for _, r := range lightRequests {
			poll.Until(t, r.target, waitLimit, pollInterval, func() error {
				return c.send(c.newRequest(node, c.light, r, 0)).err()
			})
		}
	}
}

func (c *cluster) addUser(t *testing.T, name string, grants ...string) *api.User {
	if !c.setup.users {
		return &api.User{Name: name, AccessKey: name} // DynamoDB's requests are signed with any key
	}
	user, err := inspect.Ask(t.Context(), c.inspect(c.nodes[0]), func(ctx context.Context, node *client.Client) (*api.User, error) {
		return admin.AddUser(ctx, node, name, api.UserChange{Grants: grants})
	})
	require.NoError(t, err)
	return user
}

func (c *cluster) inspect(node *proc.Process) inspect.Node {
	return inspect.Node{Name: node.Name, URL: node.URL(), As: &c.config}
}

// mustSend repeats a request of the operator until it succeeds, and returns the start of the response.
func (c *cluster) mustSend(t *testing.T, r row) string {
	var last result
	poll.Until(t, r.target+r.operation, waitLimit, pollInterval, func() error {
		for _, node := range c.nodes {
			require.False(t, c.wasKilled(node), "%s was KILLED for lack of memory before the load", node.Name)
		}
		running := c.running()
		require.NotEmpty(t, running, "running nodes")
		last = c.send(c.newRequest(running[0], c.operator, r, 0))
		return last.err()
	})
	return last.detail
}

var tokenPattern = regexp.MustCompile(`"resume_token":"([^"]+)"`)

func (c *cluster) createBucket(t *testing.T, bucket string) {
	if bucket == "items" {
		c.mustSend(t, row{operation: "CreateTable", body: bucketSettings[bucket]})
	} else {
		c.mustSend(t, row{target: "PATCH /v1/buckets/" + bucket, body: bucketSettings[bucket]})
	}
	poll.Until(t, "a resume token", waitLimit, pollInterval, func() error {
		lines := c.mustSend(t, row{target: "GET /v1/watch/" + bucket + "?wait=200ms"})
		for _, match := range tokenPattern.FindAllStringSubmatch(lines, -1) {
			c.tokens[bucket] = match[1]
		}
		return poll.Expect(c.tokens[bucket] != "", "got %q", lines)
	})
}

// fill writes the keys g/0, g/1 and so on.
func (c *cluster) fill(t *testing.T, bucket string) {
	if bucket == "items" {
		for first := 0; first < c.keys; first += 25 {
			puts := repeat(`{"PutRequest":{"Item":{"p":{"S":"g"},"s":{"S":"g/$i"},"text":{"S":$text}}}}`, ",", first, min(first+25, c.keys))
			c.mustSend(t, row{operation: "BatchWriteItem", body: `{"RequestItems":{"items":[` + puts + `]}}`})
		}
		return
	}
	target := "POST /v1/kv/" + bucket + "?timeout=20s"
	if bucket == "mixed" || bucket == "feed" {
		// Small values make a stream read many keys at once, and then it meets the large ones.
		c.mustSend(t, row{target: target, body: "[" + repeat(`{"put":"small/$i","value":1}`, ",", 0, 600) + "]"})
	}
	c.fillRange(t, bucket, 0, c.keys)
	if bucket == "past" {
		c.replacedAt = time.Now().UTC().Format(time.RFC3339Nano)
		c.fillRange(t, bucket, 0, c.keys)
	}
}

// fillRange writes the keys from g/first up to, but not including, g/end.
func (c *cluster) fillRange(t *testing.T, bucket string, first, end int) {
	step := valuesPerBatch(c.size)
	for ; first < end; first += step {
		puts := repeat(`{"put":"g/$i","value":$value}`, ",", first, min(first+step, end))
		c.mustSend(t, row{target: "POST /v1/kv/" + bucket + "?timeout=20s", body: "[" + puts + "]"})
	}
}

// valuesPerBatch leaves room for the keys below api.MaxBatchBytes.
func valuesPerBatch(size int) int {
	return max(1, min(api.MaxBatch, 16_000_000/size))
}

// listLength returns how many values fit into a request. It is 0 if the row cannot take this size.
func (c *cluster) listLength(r row) int {
	if r.isDynamoDB() && c.size > item.MaxSize {
		return 0
	}
	if limit, isLimited := listLimits[r.name]; isLimited {
		return min(c.keys, limit.elements, limit.bytes/(c.size+margin))
	}
	if r.traits&returnsValues == 0 && !r.isUpload() {
		return min(c.keys, api.MaxBatch)
	}
	return valuesPerBatch(c.size)
}

// running returns the nodes whose processes exist.
func (c *cluster) running() []*proc.Process {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(node *proc.Process) bool { return !node.Running() })
}

// awaitIdle waits until the nodes have released all that a burst has taken, or until one has died.
func (c *cluster) awaitIdle(t *testing.T, nodes []*proc.Process) error {
	for _, node := range nodes {
		gauges := []string{"rondo_http_body_bytes", "rondo_watchers", "rondo_http_in_flight"}
		err := poll.Wait(waitLimit, pollInterval, func() error {
			if !node.Running() {
				return nil
			}
			metrics, err := c.inspect(node).Metrics(t.Context())
			if err != nil {
				return err
			}
			for _, gauge := range gauges {
				if value := metrics.Sum(gauge); value != 0 {
					return fmt.Errorf("%s of %s is %.0f", gauge, node.Name, value)
				}
			}
			return nil
		})
		if err != nil || !node.Running() {
			return err
		}
	}
	return nil
}
