//go:build system

package burst

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/internal/test/poll"
)

// behavior is what the clients of a burst do.
type behavior string

const (
	fast behavior = "fast" // read the response at once
	slow behavior = "slow" // withhold the end of an upload for a while, read at 160 KiB/s, and disconnect
	quit behavior = "quit" // disconnect after 50 to 300 ms

	combined behavior = "combined" // a third of the clients for each of the above
)

func (b behavior) ofClient(number int) behavior {
	if b == combined {
		return []behavior{fast, slow, quit}[number%3]
	}
	return b
}

func (r row) behaviors() []behavior {
	if *combine {
		return []behavior{combined}
	}
	if *planName != "all" {
		return []behavior{fast, slow, quit, combined} // the plan names those that run
	}
	if r.traits&returnsValues == 0 && !r.isUpload() {
		return []behavior{fast, quit} // the socket's buffer would hide a slow client from the node
	}
	return []behavior{fast, slow, quit}
}

func (r row) isUpload() bool {
	return strings.Contains(r.body, "$value") || strings.Contains(r.body, "$text")
}

func (r row) isDynamoDB() bool { return r.target == "" }

func (r row) awaitsWrite() bool { return strings.Contains(r.target, "$new") }

// repeat joins copies of an element, with $i from first up to, but not including, end.
func repeat(element, separator string, first, end int) string {
	var elements []string
	for i := first; i < end; i++ {
		elements = append(elements, strings.ReplaceAll(element, "$i", strconv.Itoa(i)))
	}
	return strings.Join(elements, separator)
}

var listPattern = regexp.MustCompile(`<.*>`)

// newRequest returns the request of the client with a number. Its body refers to c.text, without a copy.
func (c *cluster) newRequest(node *proc.Process, user *api.User, r row, number int) *http.Request {
	variables := strings.NewReplacer(
		"$value", `{"t":1,"text":$text}`,
		"$key", fmt.Sprint("g/", number%c.keys),
		"$client", strconv.Itoa(number),
		"$new", fmt.Sprint("new/", c.bursts),
		"$past", c.replacedAt,
		"$token", url.QueryEscape(c.tokens[r.bucket]),
	)
	separator := ","
	if r.operation == "importBucket" {
		separator = "\n"
	}
	body := listPattern.ReplaceAllStringFunc(variables.Replace(r.body), func(list string) string {
		return repeat(strings.Trim(list, "<>"), separator, 0, c.listLength(r))
	})
	parts := strings.Split(body, "$text")

	method, path, _ := strings.Cut(variables.Replace(cmp.Or(r.target, "POST /")), " ")
	request, err := http.NewRequest(method, node.URL()+path, nil)
	if err != nil {
		panic(err) // a mistake in the table
	}
	request.ContentLength = int64(len(body) + (len(parts)-1)*(len(c.text)-len("$text")))
	request.GetBody = func() (io.ReadCloser, error) {
		if body == "" {
			return http.NoBody, nil
		}
		buffers := net.Buffers{[]byte(parts[0])}
		for _, part := range parts[1:] {
			buffers = append(buffers, c.text, []byte(part))
		}
		return io.NopCloser(&buffers), nil
	}
	if r.isDynamoDB() {
		sign(request, user, r.operation)
		return request
	}
	if c.setup.users {
		request.SetBasicAuth(user.Name, user.Password)
	}
	request.Header.Set("Content-Type", "application/json")
	if r.operation == "get" && r.awaitsWrite() {
		request.Header.Set("If-None-Match", `"none"`)
	}
	return request
}

// withBody returns a copy of a request from newRequest that can be sent once.
func withBody(request *http.Request) *http.Request {
	request = request.Clone(context.Background())
	request.Body, _ = request.GetBody()
	return request
}

// sign adds DynamoDB's headers, with AWS Signature Version 4.
func sign(request *http.Request, user *api.User, operation string) {
	timestamp := time.Now().UTC().Format("20060102T150405Z")
	scope := timestamp[:8] + "/local/dynamodb/aws4_request"
	target := "DynamoDB_20120810." + operation
	bodyHash := sha256.New()
	_, _ = io.Copy(bodyHash, withBody(request).Body)
	canonical := fmt.Appendf(nil, "POST\n/\n\nhost:%s\nx-amz-target:%s\n\nhost;x-amz-target\n%x", request.Host, target, bodyHash.Sum(nil))
	signed := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", timestamp, scope, sha256.Sum256(canonical))
	signature := []byte("AWS4" + user.Password)
	for _, text := range append(strings.Split(scope, "/"), signed) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(text))
		signature = mac.Sum(nil)
	}
	request.Header.Set("Content-Type", "application/x-amz-json-1.0")
	request.Header.Set("X-Amz-Date", timestamp)
	request.Header.Set("X-Amz-Target", target)
	request.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=host;x-amz-target, Signature=%x", user.AccessKey, scope, signature))
}

// result is how a request has ended.
type result struct {
	outcome string // an error code, or one of the constants below
	detail  string // the start of the response, or the error
	bytes   int64  // of the response's body
}

const (
	succeeded     = "ok"
	gaveUp        = "gave_up"       // the client has disconnected first
	broken        = "broken"        // the node has disconnected first
	exportAborted = "aborted"       // the only way to refuse an export that has begun
	notPipelined  = "not_pipelined" // the pipeline has refused the call
)

func (r result) err() error {
	return poll.Expect(r.outcome == succeeded, "%s: %.400s", r.outcome, r.detail)
}

// results are those of all requests of a load.
type results []result

func (all results) count(outcome string) int {
	count := 0
	for _, r := range all {
		if r.outcome == outcome {
			count++
		}
	}
	return count
}

func (all results) failures() int { return len(all) - all.count(succeeded) }

// examples returns the detail of one result for each outcome but success.
func (all results) examples() map[string]string {
	examples := map[string]string{}
	for _, r := range all {
		if r.outcome != succeeded {
			examples[r.outcome] = fmt.Sprintf("%.600s", r.detail)
		}
	}
	return examples
}

// String returns the number of results with each outcome.
func (all results) String() string {
	counts := map[string]int{}
	for _, r := range all {
		counts[r.outcome]++
	}
	return strings.TrimPrefix(fmt.Sprint(counts), "map")
}

var codePattern = regexp.MustCompile(`"(?:code":"|__type":"[^#]*#)(\w+)"`)

// readResult discards a body. It looks for an error code near the start, even if the status is 200,
// because the operations of a batch fail individually.
func readResult(status int, body io.Reader) result {
	start, startErr := io.ReadAll(io.LimitReader(body, 4<<10))
	rest, restErr := io.Copy(io.Discard, body)
	r := result{outcome: succeeded, detail: string(start), bytes: int64(len(start)) + rest}
	code := codePattern.FindStringSubmatch(r.detail)
	switch err := cmp.Or(startErr, restErr); {
	case code != nil:
		r.outcome = code[1]
	case err != nil:
		r.outcome = broken
		r.detail = err.Error()
	case status != http.StatusOK:
		r.outcome = strconv.Itoa(status)
	}
	return r
}

func (c *cluster) send(request *http.Request) result {
	return sendWith(c.http, request)
}

func sendWith(client *http.Client, request *http.Request) result {
	response, err := client.Do(withBody(request))
	if err != nil {
		return result{outcome: broken, detail: err.Error()}
	}
	defer response.Body.Close()
	return readResult(response.StatusCode, response.Body)
}

// probe checks that a row's request succeeds alone. It retries, because an index may still be building,
// or the store may still be busy with a burst's writes.
func (c *cluster) probe(t *testing.T, r row) error {
	c.probedRow = r.name
	return poll.Wait(waitLimit, pollInterval, func() error {
		got := c.burst(t, r, fast, 1, waitLimit)[0]
		lacksValues := r.traits&returnsValues != 0 && got.bytes < int64(len(c.text))
		return cmp.Or(got.err(), poll.Expect(!lacksValues, "the response has no value: %.400s", got.detail))
	})
}

// burst connects count clients, and then lets each send one request at the same moment.
func (c *cluster) burst(t *testing.T, r row, b behavior, count int, patience time.Duration) results {
	user := c.heavy
	if r.traits&needsAdmin != 0 {
		user = c.operator
	}
	// Clients share large requests, which bounds both the stored data and the time to sign them.
	var requests []*http.Request
	for total := int64(0); len(requests) < count && total < 128<<20; {
		request := c.newRequest(c.nodes[0], user, r, len(requests))
		requests = append(requests, request)
		total += request.ContentLength
	}

	conns := make([]*conn, count)
	for i := range conns {
		conns[i] = c.connect(t, c.targets[i%len(c.targets)], r, b.ofClient(i))
		defer conns[i].socket.Close()
	}

	results := make([]result, count)
	var running sync.WaitGroup
	for i, conn := range conns {
		stay := patience
		switch b.ofClient(i) {
		case slow:
			stay = patience / 2
		case quit:
			stay = time.Duration(50+i%250) * time.Millisecond
		}
		running.Go(func() { results[i] = c.runClient(conn, r, withBody(requests[i%len(requests)]), stay) })
	}
	if r.awaitsWrite() {
		time.Sleep(150 * time.Millisecond) // most clients now wait; the others find the value at once
		write := c.newRequest(c.nodes[1], c.operator, row{target: "PUT /v1/kv/" + r.bucket + "/$new", body: "$value"}, 0)
		assert.NoError(t, c.send(write).err(), "the write that the clients wait for")
		c.bursts++
	}
	running.Wait()
	return results
}

// conn is the connection of one client of a burst.
type conn struct {
	net.Conn // with TLS if the cluster has users
	socket   *net.TCPConn
	pipeline *pipeline.Conn // nil unless the connection was upgraded
	isSlow   bool
	received int // bytes
}

func (c *cluster) connect(t *testing.T, node *proc.Process, r row, b behavior) *conn {
	plain, err := net.DialTimeout("tcp", net.JoinHostPort(node.Host, strconv.Itoa(node.HTTP)), waitLimit)
	require.NoError(t, err)
	conn := &conn{Conn: plain, socket: plain.(*net.TCPConn), isSlow: b == slow}
	// With a larger buffer, the clients would spend the processors on uploads that are then refused.
	require.NoError(t, conn.socket.SetWriteBuffer(128<<10))
	if c.setup.users {
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
		defer cancel()
		secured := tls.Client(plain, c.config.TLS)
		require.NoError(t, secured.HandshakeContext(ctx))
		conn.Conn = secured
	}
	if r.operation == "pipeline" {
		require.NoError(t, pipeline.Handshake(conn, c.newRequest(node, c.heavy, row{target: "GET " + pipeline.Path}, 0)))
		conn.pipeline, err = pipeline.NewConn(conn, func() {})
		require.NoError(t, err)
		return conn
	}

	// A node closes a connection without a first request after 5 s, and connecting all clients can take longer.
	request := c.newRequest(node, c.heavy, row{target: "HEAD /livez"}, 0)
	require.NoError(t, request.Write(conn.Conn))
	response, err := http.ReadResponse(bufio.NewReader(conn.Conn), request)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	return conn
}

func (c *conn) Read(buffer []byte) (int, error) {
	const step = 16 << 10 // a TLS record
	if c.isSlow && c.received >= step {
		time.Sleep(100 * time.Millisecond)
		c.received -= step
	}
	n, err := c.Conn.Read(buffer)
	c.received += n
	return n, err
}

// runClient sends a request, and disconnects after the response or the time of its stay.
func (c *cluster) runClient(conn *conn, r row, request *http.Request, stay time.Duration) result {
	defer conn.socket.Close()
	disconnect := time.AfterFunc(stay, func() { conn.socket.Close() })
	if conn.isSlow && r.isUpload() {
		request.Body = io.NopCloser(io.MultiReader(io.LimitReader(request.Body, request.ContentLength-1), pause(stay/2), request.Body))
	}

	var got result
	if conn.pipeline != nil {
		got = callPipelined(conn.pipeline, request)
	} else {
		got = c.callHTTP(conn, r, request)
	}
	hasDisconnected := !disconnect.Stop()
	switch {
	case got.outcome != broken:
	case hasDisconnected:
		got.outcome = gaveUp
	case r.operation == "exportBucket" && got.bytes > 0:
		got.outcome = exportAborted
	}
	return got
}

// pause is an empty reader that takes time.
type pause time.Duration

func (p pause) Read([]byte) (int, error) {
	time.Sleep(time.Duration(p))
	return 0, io.EOF
}

func (c *cluster) callHTTP(conn *conn, r row, request *http.Request) result {
	// A refusal may arrive before the end of the body. If writing fails otherwise, so does reading.
	go func() { _ = request.Write(conn) }()
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return result{outcome: broken, detail: err.Error()}
	}
	var body io.Reader = response.Body
	if r.operation == "watch" { // a stream has no end, so stop after the values that are due
		due := c.keys
		if r.awaitsWrite() {
			due = 1
		}
		body = io.LimitReader(body, int64(due*c.size))
	}
	return readResult(response.StatusCode, body)
}

func callPipelined(conn *pipeline.Conn, request *http.Request) result {
	done := make(chan struct{})
	call := &pipeline.Call{Method: request.Method, Target: request.URL.RequestURI(), Done: func() { close(done) }}
	if !conn.Start(call) {
		return result{outcome: notPipelined}
	}
	<-done
	switch {
	case errors.Is(call.Err, pipeline.ErrNotServed):
		return result{outcome: notPipelined}
	case call.Err != nil:
		return result{outcome: broken, detail: call.Err.Error()}
	}
	return readResult(call.Status, bytes.NewReader(call.ResponseBody))
}

var lightRequests = []row{
	{target: "PUT /v1/kv/light/a", body: `{"t":1}`},
	{target: "GET /v1/kv/light/a"},
	{target: "POST /v1/kv/light", body: `[{"put":"b","value":{"t":1}},{"put":"c","value":{"t":1}}]`},
	{target: "POST /v1/kv/light", body: `[{"get":"a"},{"get":"b"},{"get":"c"}]`},
	{target: "GET /v1/kv/light?by=t&is=1&values=true&limit=10"},
	{target: "GET /v1/kv/light?values=true&limit=10"},
}

type lightReport struct {
	requests int
	failures []string
	slowest  time.Duration
}

// startLightClient repeats each light request without retries, through the node that gets the burst
// and through one that is only a replica. They run concurrently, so that each meets even a short burst.
func (c *cluster) startLightClient(t *testing.T, beside row) (stop func() lightReport) {
	requests := slices.Clone(lightRequests)
	if c.setup.users && beside.bucket == "mixed" && c.size <= 1<<20 {
		// Stalled watchers stay for long, so they must leave memory for other users' larger reads too.
		c.mustSend(t, row{target: "PUT /v1/kv/light-large/a", body: "$value"})
		requests = append(requests, row{target: "GET /v1/kv/light-large/a"})
	}

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var mu sync.Mutex // guards report
	var report lightReport
	for _, node := range c.nodes[:2] {
		for _, r := range requests {
			request := c.newRequest(node, c.light, r, 0)
			running.Go(func() {
				for ctx.Err() == nil {
					start := time.Now()
					err := c.send(request).err()
					mu.Lock()
					report.requests++
					report.slowest = max(report.slowest, time.Since(start))
					if err != nil {
						report.failures = append(report.failures, fmt.Sprintf("%s through %s: %v", r.target, node.Name, err))
					}
					mu.Unlock()
					_ = pacing.Sleep(ctx, 100*time.Millisecond)
				}
			})
		}
	}
	return func() lightReport {
		cancel()
		running.Wait()
		return report
	}
}
