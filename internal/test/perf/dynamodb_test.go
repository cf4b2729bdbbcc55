//go:build system

package perf

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const (
	itemCount     = 2000
	itemsPerGroup = 10 // a query returns all of them
	itemClients   = 32
	itemTurn      = time.Second
)

// TestDynamoDB prints what DynamoDB's API costs next to the native one, for the same items in the same
// kind of bucket. Both use TLS and authenticate every request.
func TestDynamoDB(t *testing.T) {
	nodes := startCluster(t, 3, func(all []*proc.Process) error {
		return proc.Secure(all, filepath.Join(t.TempDir(), "secret"))
	})
	c := newItemClient(t, nodes)
	c.createBuckets(t)

	printCPURatios(t, nodes, []cpuComparison{
		{"GetItem / GET", c.getItem, c.get},
		{"PutItem / PUT", c.putItem, c.put},
		{"UpdateItem / GET and PUT with If-Match", c.updateItem, c.update},
		{"Query / range read, of 10 items", c.query, c.readRange},
	})
}

// cpuComparison is an operation, and the one that its cost is divided by.
type cpuComparison struct {
	name               string
	measured, baseline func(id itemID) error
}

// printCPURatios measures the operations in alternating turns, and prints a table.
func printCPURatios(t *testing.T, nodes []*proc.Process, comparisons []cpuComparison) {
	var rows []*row
	for _, comparison := range comparisons {
		rows = append(rows, &row{name: "CPU of " + comparison.name})
	}
	for range *rounds {
		for i, comparison := range comparisons {
			measured := cpuPerOperation(t, nodes, comparison.measured)
			baseline := cpuPerOperation(t, nodes, comparison.baseline)
			rows[i].ratios = append(rows[i].ratios, quotient(measured, baseline))
			t.Logf("%s: %v / %v", rows[i].name, measured, baseline)
		}
	}
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
}

// cpuPerOperation applies an operation to random items for one turn, and returns the CPU time that
// all nodes together have used for each.
func cpuPerOperation(t *testing.T, nodes []*proc.Process, operation func(itemID) error) time.Duration {
	t.Helper()
	var count atomic.Int64
	var clients errgroup.Group
	before := cpu(t, nodes...)
	end := time.Now().Add(itemTurn)
	for own := range itemClients {
		clients.Go(func() error {
			for time.Now().Before(end) {
				// Each client has its own items, so that no update conflicts with another.
				if err := operation(itemID(rand.IntN(itemCount/itemClients)*itemClients + own)); err != nil {
					return err
				}
				count.Add(1)
			}
			return nil
		})
	}
	require.NoError(t, clients.Wait())
	return (cpu(t, nodes...) - before) / time.Duration(count.Load())
}

// itemID is the number of an item. Each has ten attributes and about 1 KB.
type itemID int

func (id itemID) hashKey() string { return fmt.Sprintf("user%d", id/itemsPerGroup) }

func (id itemID) sortKey() string { return fmt.Sprintf("order%d", id%itemsPerGroup) }

func (id itemID) nativePath() string { return "/v1/kv/native/" + id.hashKey() + "/" + id.sortKey() }

// keyAttributes returns the attributes of the key in DynamoDB's JSON, without braces.
func (id itemID) keyAttributes() string {
	return fmt.Sprintf(`"pk":{"S":%q},"sk":{"S":%q}`, id.hashKey(), id.sortKey())
}

// textAttributes formats the seven attributes that never change. format takes a number and a text.
func textAttributes(format string) string {
	var attributes string
	for i := range 7 {
		attributes += fmt.Sprintf(format, i, strings.Repeat("x", 128))
	}
	return attributes
}

var (
	typedAttributes = textAttributes(`,"field%d":{"S":%q}`)
	plainAttributes = textAttributes(`,"field%d":%q`)
)

func (id itemID) plainJSON() string {
	return fmt.Sprintf(`{"pk":%q,"sk":%q,"n":%d%s}`, id.hashKey(), id.sortKey(), rand.IntN(1000), plainAttributes)
}

// itemClient does the same work through both APIs: in the table "table", and in the bucket "native".
type itemClient struct {
	nodes     []*proc.Process
	user      client.Config
	accessKey string
	transport *http.Transport
}

func newItemClient(t *testing.T, nodes []*proc.Process) *itemClient {
	t.Helper()
	user := addUser(t, nodes[0], "admin")
	accessKey, err := auth.AccessKey(user.User, user.Password)
	require.NoError(t, err)
	transport := &http.Transport{TLSClientConfig: user.TLS, MaxIdleConnsPerHost: itemClients}
	t.Cleanup(transport.CloseIdleConnections)
	return &itemClient{nodes: nodes, user: user, accessKey: accessKey, transport: transport}
}

// createBuckets creates the table and the bucket, and writes all items to both.
func (c *itemClient) createBuckets(t *testing.T) {
	t.Helper()
	err := c.sendSigned("CreateTable", `{"TableName":"table","BillingMode":"PAY_PER_REQUEST",
		"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}],
		"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"S"}]}`)
	require.NoError(t, err)
	_, err = c.sendNative(http.MethodPut, "/v1/buckets/native", `{"consistency":"linearizable","group":"/"}`, "")
	require.NoError(t, err)

	var writers errgroup.Group
	writers.SetLimit(itemClients)
	for id := range itemID(itemCount) {
		writers.Go(func() error { return c.putItem(id) })
		writers.Go(func() error { return c.put(id) })
	}
	require.NoError(t, writers.Wait())
}

func (c *itemClient) getItem(id itemID) error {
	return c.sendSigned("GetItem", `{"TableName":"table","Key":{`+id.keyAttributes()+`}}`)
}

func (c *itemClient) putItem(id itemID) error {
	return c.sendSigned("PutItem", `{"TableName":"table","Item":{`+id.keyAttributes()+`,"n":{"N":"1"}`+typedAttributes+`}}`)
}

func (c *itemClient) updateItem(id itemID) error {
	return c.sendSigned("UpdateItem", `{"TableName":"table","Key":{`+id.keyAttributes()+`},"UpdateExpression":"SET n = n + :one","ExpressionAttributeValues":{":one":{"N":"1"}}}`)
}

func (c *itemClient) query(id itemID) error {
	return c.sendSigned("Query", `{"TableName":"table","KeyConditionExpression":"pk = :pk","ExpressionAttributeValues":{":pk":{"S":"`+id.hashKey()+`"}}}`)
}

func (c *itemClient) get(id itemID) error {
	_, err := c.sendNative(http.MethodGet, id.nativePath(), "", "")
	return err
}

func (c *itemClient) put(id itemID) error {
	_, err := c.sendNative(http.MethodPut, id.nativePath(), id.plainJSON(), "")
	return err
}

// update is what a native client must do to change one field atomically.
func (c *itemClient) update(id itemID) error {
	etag, err := c.sendNative(http.MethodGet, id.nativePath()+"?raw=true", "", "")
	if err != nil {
		return err
	}
	if etag == "" {
		return fmt.Errorf("%s has no ETag", id.nativePath())
	}
	_, err = c.sendNative(http.MethodPut, id.nativePath(), id.plainJSON(), etag)
	return err
}

func (c *itemClient) readRange(id itemID) error {
	_, err := c.sendNative(http.MethodGet, "/v1/kv/native?values=true&prefix="+id.hashKey()+"/", "", "")
	return err
}

// sendNative sends a request of the native API, and returns the ETag of the response.
func (c *itemClient) sendNative(method, path, body, ifMatch string) (etag string, err error) {
	request, err := http.NewRequest(method, c.randomNode()+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	if c.user.User != "" {
		request.SetBasicAuth(c.user.User, c.user.Password)
	}
	if body != "" {
		request.Header.Set("Content-Type", "application/json")
	}
	if ifMatch != "" {
		request.Header.Set("If-Match", ifMatch)
	}
	return c.send(request)
}

// sendSigned sends a request of DynamoDB's API, signed with Signature Version 4.
func (c *itemClient) sendSigned(operation, body string) error {
	request, err := http.NewRequest(http.MethodPost, c.randomNode()+"/", strings.NewReader(body))
	if err != nil {
		return err
	}
	const (
		contentType   = "application/x-amz-json-1.0"
		signedHeaders = "content-type;host;x-amz-date;x-amz-target"
	)
	target := "DynamoDB_20120810." + operation
	timestamp := time.Now().UTC().Format("20060102T150405Z")
	scope := timestamp[:8] + "/local/dynamodb/aws4_request"
	canonical := fmt.Sprintf("POST\n/\n\ncontent-type:%s\nhost:%s\nx-amz-date:%s\nx-amz-target:%s\n\n%s\n%x", contentType, request.Host, timestamp, target, signedHeaders, sha256.Sum256([]byte(body)))
	toSign := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", timestamp, scope, sha256.Sum256([]byte(canonical)))

	signature := []byte("AWS4" + c.user.Password)
	for _, part := range append(strings.Split(scope, "/"), toSign) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(part))
		signature = mac.Sum(nil)
	}

	request.Header.Set("Content-Type", contentType)
	request.Header.Set("X-Amz-Date", timestamp)
	request.Header.Set("X-Amz-Target", target)
	request.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", c.accessKey, scope, signedHeaders, signature))
	_, err = c.send(request)
	return err
}

func (c *itemClient) randomNode() string { return c.nodes[rand.IntN(len(c.nodes))].URL() }

// send returns the ETag of the response, or an error unless its status is 200.
func (c *itemClient) send(request *http.Request) (etag string, err error) {
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(response.Body)
		return "", fmt.Errorf("%s %s: %s: %s", request.Method, request.URL.Path, response.Status, body)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return response.Header.Get("Etag"), err
}
