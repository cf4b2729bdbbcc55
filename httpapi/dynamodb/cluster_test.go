package dynamodb_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/node"
)

// patience is how long tests poll for something that must happen.
const patience = 30 * time.Second

// encryptedNode is the only node that has --encrypted-disks.
const encryptedNode = 2

var httpClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// cluster is three nodes in this process.
type cluster struct {
	nodes []*node.Node
	dir   string
	log   logBuffer // of all nodes
}

// logBuffer is a strings.Builder that is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func startCluster() (*cluster, error) {
	dir, err := os.MkdirTemp("", "rondo-dynamodb")
	if err != nil {
		return nil, err
	}
	c := &cluster{dir: dir}
	var join []string
	for i := range 3 {
		name := "n" + strconv.Itoa(i+1)
		n, err := node.New(node.Config{
			Data: filepath.Join(dir, name), Name: name, Cluster: "test", Join: join, Founders: []string{"n1", "n2", "n3"}, Cache: 32 << 20,
			HTTP: "127.0.0.1:0", Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Audit: "writes",
			EncryptedDisks: i == encryptedNode,
		}, slog.New(slog.NewTextHandler(&c.log, &slog.HandlerOptions{Level: slog.LevelWarn})))
		if err == nil {
			err = n.Open()
		}
		if err != nil {
			return c, err
		}
		c.nodes = append(c.nodes, n)
		join = append(join, n.GossipAddr())
	}

	deadline := time.Now().Add(patience)
	for _, n := range c.nodes {
		err := poll.Wait(time.Until(deadline), 5*time.Millisecond, func() error {
			ready, why := n.Ready()
			return poll.Expect(ready, "not ready: %s", why)
		})
		if err != nil {
			return c, err
		}
	}
	return c, nil
}

// stopNode stops a node, unless it is stopped.
func (c *cluster) stopNode(i int) error {
	n := c.nodes[i]
	if n == nil {
		return nil
	}
	c.nodes[i] = nil
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return n.Close(ctx)
}

func (c *cluster) close() (err error) {
	for i := range c.nodes {
		err = cmp.Or(c.stopNode(i), err)
	}
	return cmp.Or(err, os.RemoveAll(c.dir))
}

// shared is the cluster of nearly all tests. The first of them starts it.
var (
	shared      *cluster
	startShared = sync.OnceValue(func() (err error) {
		shared, err = startCluster()
		return err
	})
)

func TestMain(m *testing.M) {
	code := m.Run()
	if shared != nil {
		if err := shared.close(); err != nil {
			fmt.Fprintln(os.Stderr, "close the cluster:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// client sends requests to one node. In their paths and bodies, $T stands for the name of its table.
type client struct {
	testing.TB
	cluster *cluster
	node    int
	table   string
	header  http.Header
}

var tableCount atomic.Int64

// newClient returns a client of the shared cluster, with the name of a table that does not exist yet.
func newClient(t testing.TB) client {
	require.NoError(t, startShared())
	return client{TB: t, cluster: shared}.withNewName()
}

// newOwnCluster is like newClient, but starts a cluster for this test alone.
func newOwnCluster(t testing.TB) client {
	own, err := startCluster()
	if own != nil {
		t.Cleanup(func() {
			assert.NoError(t, own.close())
		})
	}
	require.NoError(t, err)
	return client{TB: t, cluster: own}.withNewName()
}

func (c client) withNewName() client {
	c.table = fmt.Sprintf("table%03d", tableCount.Add(1))
	return c
}

// via returns a client of another node.
func (c client) via(node int) client {
	c.node = node % len(c.cluster.nodes)
	return c
}

func (c client) withHeader(name, value string) client {
	header := http.Header{name: {value}}
	for name, values := range c.header {
		header[name] = values
	}
	c.header = header
	return c
}

// response is an HTTP response whose body has been read.
type response struct {
	status int
	header http.Header
	body   string
}

// errorType returns DynamoDB's error type without its namespace, or "".
func (r response) errorType() string {
	var failure struct {
		Type string `json:"__type"`
	}
	json.Unmarshal([]byte(r.body), &failure)
	_, name, _ := strings.Cut(failure.Type, "#")
	return name
}

// native sends an HTTP request. It is safe for concurrent use.
func (c client) native(method, path, body string) response {
	c.Helper()
	url := "http://" + c.cluster.nodes[c.node].HTTPAddr() + strings.ReplaceAll(path, "$T", c.table)
	request, err := http.NewRequest(method, url, strings.NewReader(strings.ReplaceAll(body, "$T", c.table)))
	if err != nil {
		c.Error(err)
		return response{}
	}
	for name, values := range c.header {
		request.Header[name] = values
	}
	request.Host = c.header.Get("Host")

	received, err := httpClient.Do(request)
	if err != nil {
		c.Error(err)
		return response{}
	}
	defer received.Body.Close()
	text, err := io.ReadAll(received.Body)
	assert.NoError(c, err)
	return response{status: received.StatusCode, header: received.Header, body: string(text)}
}

// nativeOK sends a native request that must succeed, and returns the body of the response.
func (c client) nativeOK(method, path, body string) string {
	c.Helper()
	r := c.native(method, path, body)
	require.Equal(c, 2, r.status/100, "status class of %s %s: %d %s", method, path, r.status, r.body)
	return r.body
}

// call performs an operation. fields is the body without its braces. It is safe for concurrent use.
func (c client) call(operation, fields string) response {
	c.Helper()
	r := c.withHeader("X-Amz-Target", "DynamoDB_20120810."+operation).native(http.MethodPost, "/", "{"+fields+"}")
	if checksum := fmt.Sprint(crc32.ChecksumIEEE([]byte(r.body))); r.header.Get("X-Amz-Crc32") != checksum {
		c.Errorf("%s: the response has the checksum %q, want %s: %.300s", operation, r.header.Get("X-Amz-Crc32"), checksum, r.body)
	}
	return r
}

// onTable adds the parameter TableName, unless the operation has none.
func onTable(operation, fields string) string {
	spansTables := strings.HasPrefix(operation, "Batch") || strings.HasPrefix(operation, "Transact")
	if spansTables || strings.HasSuffix(operation, "Resource") || strings.HasPrefix(operation, "Restore") || operation == "ListTables" {
		return fields
	}
	return strings.TrimSuffix(`"TableName":"$T",`+fields, ",")
}

// try performs an operation on the client's table.
func (c client) try(operation, fields string) response {
	c.Helper()
	return c.call(operation, onTable(operation, fields))
}

// ok performs an operation on the client's table that must succeed, and returns the response's body.
func (c client) ok(operation, fields string) string {
	c.Helper()
	r := c.try(operation, fields)
	require.Equal(c, http.StatusOK, r.status, "%s %.500s: %s", operation, fields, r.body)
	return r.body
}

// want is ok, and compares the response with JSON.
func (c client) want(operation, fields, want string) {
	c.Helper()
	got := c.ok(operation, fields)
	want = strings.ReplaceAll(want, "$T", c.table)
	if !reflect.DeepEqual(decode[any](c, got), decode[any](c, want)) {
		c.Errorf("%s %.500s:\n got %.1000s\nwant %.1000s", operation, fields, got, want)
	}
}

// fails performs an operation that must fail with status 400, an error type, and a part of a message.
func (c client) fails(operation, fields, errorType, message string) {
	c.Helper()
	r := c.try(operation, fields)
	what := fmt.Sprintf("%s %.300s", operation, fields)
	assert.Equal(c, http.StatusBadRequest, r.status, what)
	assert.Equal(c, errorType, r.errorType(), what)
	assert.Contains(c, r.body, message, what)
}

func (c client) invalid(operation, fields, message string) {
	c.Helper()
	c.fails(operation, fields, "ValidationException", message)
}

func (c client) await(what string, condition func() error) {
	c.Helper()
	poll.Until(c, what, patience, 20*time.Millisecond, condition)
}

func decode[T any](t testing.TB, text string) (decoded T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &decoded); err != nil {
		t.Fatalf("%v: %.500s", err, text)
	}
	return decoded
}

// keySchema returns the field KeySchema for a partition key and an optional sort key. In a key of several
// attributes, their names are joined by "+".
func keySchema(keys ...string) string {
	var elements []string
	for i, key := range keys {
		for name := range strings.SplitSeq(key, "+") {
			elements = append(elements, fmt.Sprintf(`{"AttributeName":%q,"KeyType":%q}`, name, []string{"HASH", "RANGE"}[i]))
		}
	}
	return `"KeySchema":[` + strings.Join(elements, ",") + "]"
}

// attributes returns the field AttributeDefinitions for definitions such as "pk:S".
func attributes(definitions ...string) string {
	var objects []string
	for _, definition := range definitions {
		name, attributeType, _ := strings.Cut(definition, ":")
		objects = append(objects, fmt.Sprintf(`{"AttributeName":%q,"AttributeType":%q}`, name, attributeType))
	}
	return `"AttributeDefinitions":[` + strings.Join(objects, ",") + "]"
}

// index returns the definition of a secondary index.
func index(name, projectionType string, keys ...string) string {
	return fmt.Sprintf(`{"IndexName":%q,%s,"Projection":{"ProjectionType":%q}}`, name, keySchema(keys...), projectionType)
}

// tableWith returns the parameters of CreateTable with these fields.
func tableWith(fields ...string) string {
	return `"BillingMode":"PAY_PER_REQUEST",` + strings.Join(fields, ",")
}

// Tables with the partition key pk, and with the numeric sort key sk in addition.
var (
	simpleTable = tableWith(attributes("pk:S"), keySchema("pk"))
	sortedTable = tableWith(attributes("pk:S", "sk:N"), keySchema("pk", "sk"))
)

// newTable returns a client of a new table in the shared cluster.
func newTable(t testing.TB, definition string) client {
	t.Helper()
	c := newClient(t)
	c.ok("CreateTable", definition)
	return c
}

// pageOf is the response to a Query or a Scan.
type pageOf[Item any] struct {
	Items            []Item
	Count            int
	ScannedCount     int
	LastEvaluatedKey json.RawMessage
}

// wireItem is an item whose attributes are all strings, numbers or binaries.
type wireItem map[string]map[string]string

// readAll follows LastEvaluatedKey, and returns the items of all pages.
func (c client) readAll(operation, fields string) (items []wireItem) {
	c.Helper()
	start := `"ExclusiveStartKey":null`
	for {
		page := decode[pageOf[wireItem]](c, c.ok(operation, strings.TrimSuffix(start+","+fields, ",")))
		items = append(items, page.Items...)
		if page.LastEvaluatedKey == nil {
			return items
		}
		start = `"ExclusiveStartKey":` + string(page.LastEvaluatedKey)
	}
}
