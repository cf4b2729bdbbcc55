//go:build system && linux

package perf

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/poll"
)

// repeatInProcess implements side.run for a client in the test's own process.
func repeatInProcess(t *testing.T, times int, once func() int) (records int, cpu time.Duration) {
	before := processCPU(t, os.Getpid())
	for range times {
		records += once()
	}
	return records, processCPU(t, os.Getpid()) - before
}

// plainHTTP makes bare requests with net/http and encoding/json.
type plainHTTP struct {
	node      string
	transport *http.Transport
}

func newPlainHTTP(t *testing.T, node string) *plainHTTP {
	p := &plainHTTP{node: node, transport: &http.Transport{}}
	t.Cleanup(p.transport.CloseIdleConnections)
	return p
}

// plainDocument has what an application needs of any response, or of a line of one. Values remain JSON text,
// as they do in the client.
type plainDocument struct {
	Key         string
	Context     string
	Value       json.RawMessage
	Values      []struct{ Value json.RawMessage }
	Keys        []plainDocument
	Results     []plainDocument
	Cursor      string
	Count       int
	Imported    int
	More        bool
	ResumeToken string `json:"resume_token"`
}

// records returns the number of records that the document has, or reports.
func (d *plainDocument) records() int {
	count := len(d.Values) + d.Count + d.Imported
	if d.Value != nil {
		count++
	}
	for i := range d.Keys {
		count += d.Keys[i].records()
	}
	for i := range d.Results {
		count += d.Results[i].records()
	}
	return count
}

// send makes a request, and passes the body of a successful response to read.
func (p *plainHTTP) send(method, path string, header http.Header, body []byte, read func(io.Reader) error) error {
	request, err := http.NewRequest(method, p.node+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if header != nil {
		request.Header = header
	}
	response, err := p.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		text, err := io.ReadAll(response.Body)
		return errors.Join(fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text), err)
	}
	return read(response.Body)
}

func discardBody(body io.Reader) error {
	_, err := io.Copy(io.Discard, body)
	return err
}

// document returns the last document of a response, and the number of records in all of them.
func (p *plainHTTP) document(t *testing.T, method, path string, body []byte) (last plainDocument, records int) {
	var header http.Header
	if method == http.MethodPut {
		header = http.Header{"Content-Type": {"application/json"}}
	}
	require.NoError(t, p.send(method, path, header, body, func(body io.Reader) error {
		for decoder := json.NewDecoder(body); ; {
			var next plainDocument
			if err := decoder.Decode(&next); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			last = next
			records += next.records()
		}
	}))
	return last, records
}

func (p *plainHTTP) createBuckets(t *testing.T, s *storedSet) {
	const settings = `{"group":"/","index":["tag"],"keep_changes":"1h"}`
	require.NoError(t, p.send(http.MethodPut, "/v1/buckets/"+s.bucket, nil, []byte(settings), discardBody))
	poll.Until(t, "a token that resumes", time.Minute, 0, func() error {
		first, _ := p.document(t, http.MethodGet, "/v1/watch/"+s.bucket+"?wait=1ms", nil)
		s.token = first.ResumeToken
		return poll.Expect(s.token != "", "there is no token")
	})
}

// body returns the body of the job's bare request.
func (j *job) body(t *testing.T) []byte {
	switch j.Operation {
	case "put":
		return j.set.records[0].Value
	case "batch":
		var gets []map[string]string
		for _, key := range j.Keys {
			gets = append(gets, map[string]string{"get": key})
		}
		return mustMarshal(t, gets)
	case "import":
		lines, err := os.ReadFile(j.File)
		require.NoError(t, err)
		return lines
	}
	return nil
}

// do makes the bare requests of a job, and returns their paths.
func (p *plainHTTP) do(t *testing.T, j *job) (paths []string, records int) {
	for path := j.Path; ; {
		paths = append(paths, path)
		last, count := p.document(t, j.Method, path, j.body(t))
		records += count
		switch {
		case j.Operation == "put":
			return paths, 1
		case last.Cursor != "":
			path = j.Path + "&cursor=" + url.QueryEscape(last.Cursor)
		case j.Operation == "watch" && last.More:
			path = watchPath(j.Bucket, last.ResumeToken)
		default:
			return paths, records
		}
	}
}

func (p *plainHTTP) run(t *testing.T, j *job, times int) (int, time.Duration) {
	return repeatInProcess(t, times, func() int {
		_, records := p.do(t, j)
		return records
	})
}

// goClient does jobs with the Go client.
type goClient struct{ *client.Client }

func newGoClient(t *testing.T, node string) goClient {
	c, err := client.New(client.Config{Nodes: []string{node}})
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return goClient{c.With(client.Options{ContentType: "application/json"})}
}

func (c goClient) run(t *testing.T, j *job, times int) (int, time.Duration) {
	return repeatInProcess(t, times, func() int {
		records, err := c.do(t.Context(), j)
		require.NoError(t, err)
		return records
	})
}

func (c goClient) do(ctx context.Context, j *job) (records int, err error) {
	switch j.Operation {
	case "get":
		object, err := c.Get(ctx, j.Bucket, j.Keys[0])
		if err != nil {
			return 0, err
		}
		return len(object.Values), nil
	case "batch":
		return countValues(c.GetAll(ctx, j.Bucket, j.Keys))
	case "range":
		return countValues(c.Group(ctx, j.Bucket, widthGroup+"/", client.Range{}))
	case "index":
		return countValues(c.Find(ctx, j.Bucket, client.Query{By: "tag", Is: []string{widthTag}}))
	case "listing", "filter", "export":
		return c.list(ctx, j)
	case "count":
		count, err := c.Count(ctx, j.Bucket, "", client.Query{})
		return int(count), err
	case "watch":
		return c.catchUp(ctx, j)
	case "put":
		_, err := c.Put(ctx, j.Bucket, j.Keys[0], j.set.records[0].Value)
		return 1, err
	}
	return c.load(ctx, j)
}

func countValues(objects iter.Seq2[*api.Object, error]) (count int, err error) {
	for object, err := range objects {
		if err != nil {
			return 0, err
		}
		count += len(object.Values)
	}
	return count, nil
}

func (c goClient) list(ctx context.Context, j *job) (records int, err error) {
	filtered := c.With(client.Options{Where: j.Where})
	for cursor := ""; ; {
		page, err := filtered.ListPage(ctx, j.Bucket, "", api.MaxPageKeys, cursor)
		if err != nil {
			return 0, err
		}
		records += len(page.Keys)
		cursor = page.Cursor
		if cursor == "" {
			return records, nil
		}
	}
}

func (c goClient) catchUp(ctx context.Context, j *job) (records int, err error) {
	onReset := func(reason api.ResetReason) error { return fmt.Errorf("the watch was reset: %s", reason) }
	for page, err := range c.Changes(ctx, j.Bucket, "", j.Token, onReset) {
		if err != nil {
			return 0, err
		}
		records += len(page.Changes)
		if !page.More {
			break
		}
	}
	return records, nil
}

func (c goClient) load(ctx context.Context, j *job) (records int, err error) {
	for part := range slices.Chunk(j.set.imported(), api.MaxBatch) {
		puts := make([]api.Operation, len(part))
		for i, r := range part {
			puts[i] = api.Operation{Key: api.Key(r.Key), Value: api.Value{Data: r.Value}}
		}
		results, err := c.Batch(ctx, j.Bucket, puts)
		if err != nil {
			return 0, err
		}
		for i := range results {
			if results[i].Status == http.StatusOK {
				records++
			}
		}
	}
	return records, nil
}
