//go:build system

package deploy_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

var largeValues = flag.Int("large-values", 0, "number of 16 MiB values in TestTransfersFitInOneGiB; 0 selects it by RONDO_EFFORT")

var limitedNodes = flag.Int("limited-nodes", 3, "number of nodes in TestTransfersFitInOneGiB, from 1 to 3")

// No node with the memory limit of the Helm chart is killed by a backup, restore, export or import. The
// test is not parallel, because its load would disturb the others.
func TestTransfersFitInOneGiB(t *testing.T) {
	e := newEngine(t)
	count := *largeValues
	if count == 0 {
		count = effort.PickNightly(4, 200)
	}
	const size = 16 << 20

	t.Run("zeros", func(t *testing.T) {
		startLimitedCluster(t, e).transferValues(count, func(int) []byte { return make([]byte, size) })
	})
	t.Run("random", func(t *testing.T) {
		startLimitedCluster(t, e).transferValues(count, func(i int) []byte {
			value := make([]byte, size)
			rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(value)
			return value
		})
	})
	for name, settings := range map[string]string{
		"linearizable": `{"consistency":"linearizable"}`,
		"merge":        `{"resolve":"merge"}`,
		"siblings":     `{"resolve":"siblings"}`,
	} {
		t.Run(name, func(t *testing.T) { startLimitedCluster(t, e).replaceValues(settings, count, size) })
	}
	t.Run("bombs", func(t *testing.T) {
		c := startLimitedCluster(t, e)
		c.step("eight huge key fields", func() { c.importBombs("?key_field=id", `{"id":"`) })
		c.step("eight huge keys", func() { c.importBombs("", `{"value":1,"key":"`) })
	})
}

// No node with 1 GiB is killed when all kinds of large work run at once, and each kind completes.
func TestConcurrentWorkFitsInOneGiB(t *testing.T) {
	effort.Require(t, effort.Nightly)
	c := startLimitedCluster(t, newEngine(t))
	const keys = 3
	file := make([]byte, 16<<20)
	rand.NewChaCha8([32]byte{}).Read(file)
	document := fmt.Appendf(nil, `{"padding":"%x"}`, file[:6<<20])
	fields := []byte(`{"n":0`)
	for i := range 40_000 {
		fields = fmt.Appendf(fields, `,"%d":{"a":1}`, i)
	}
	fields = append(fields, '}')

	c.step("write", func() {
		c.send(http.MethodPut, "/v1/buckets/documents", []byte(`{"resolve":"merge"}`))
		c.send(http.MethodPut, "/v1/buckets/registers", []byte(`{"consistency":"linearizable"}`))
		for i := range keys {
			for prefix, value := range map[string][]byte{"files/": file, "documents/": document, "documents/fields": fields, "registers/": document} {
				c.send(http.MethodPut, fmt.Sprintf("/v1/kv/%s%d?timeout=60s", prefix, i), value)
			}
		}
	})
	lines := c.send(http.MethodGet, "/v1/export/files", nil)

	patch := []byte(`{"n":{"$add":1}}`)
	loads := []struct {
		method string
		path   string // KEY stands for the number of the client
		body   []byte
	}{
		{http.MethodPut, "/v1/kv/uploads/KEY?timeout=60s", file},
		{http.MethodGet, "/v1/kv/files/KEY?timeout=60s", nil},
		{http.MethodGet, "/v1/kv/files?values=true&timeout=60s", nil},
		{http.MethodPatch, "/v1/kv/documents/KEY?timeout=60s", patch},
		{http.MethodPatch, "/v1/kv/documents/fieldsKEY?timeout=60s", patch},
		{http.MethodPatch, "/v1/kv/registers/KEY?timeout=60s", patch},
		{http.MethodPost, "/v1/txn?timeout=60s", fmt.Appendf(nil, `[{"bucket":"registers","put":"txn","value":"%x"}]`, file[:1<<20])},
		{http.MethodGet, "/v1/export/files", nil},
		{http.MethodPost, "/v1/import/importedKEY", lines},
	}
	c.step("everything at once", func() {
		end := time.Now().Add(30 * time.Second)
		var clients sync.WaitGroup
		defer clients.Wait()
		for _, load := range loads {
			for i := range keys {
				path := strings.ReplaceAll(load.path, "KEY", fmt.Sprint(i))
				clients.Go(func() { c.repeatUntil(end, load.method, path, load.body) })
			}
		}
		for time.Now().Before(end) {
			c.runJob("/v1/backups", `{}`)
			c.runJob("/v1/backups/latest/restore", `{"bucket":"files","as":"restored","overwrite":true}`)
		}
	})
}

// repeatUntil repeats a request until the time is over and it has succeeded once. It tolerates 503 and 504,
// because the load saturates the machine. It may run on any goroutine.
func (c *limitedCluster) repeatUntil(end time.Time, method, path string, body []byte) {
	ctx, cancel := context.WithDeadline(c.t.Context(), end.Add(80*time.Second))
	defer cancel()
	statuses := map[int]int{}
	for time.Now().Before(end) || statuses[http.StatusOK] == 0 {
		status, start, err := c.sendOnce(ctx, method, path, body)
		if !assert.NoError(c.t, err, "%s %s after %v", method, path, statuses) {
			return
		}
		statuses[status]++
		if status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout {
			time.Sleep(time.Second) // as Retry-After asks
			continue
		}
		if !assert.Equal(c.t, http.StatusOK, status, "%s %s: %s", method, path, start) {
			return
		}
	}
	c.t.Logf("%s %s: %v", method, path, statuses)
}

// sendOnce reads the whole response to a request, and returns the start of its body.
func (c *limitedCluster) sendOnce(ctx context.Context, method, path string, body []byte) (status int, start []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	response, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	start, err = io.ReadAll(io.LimitReader(response.Body, 1024))
	if err == nil {
		_, err = io.Copy(io.Discard, response.Body)
	}
	return response.StatusCode, start, err
}

// limitedCluster has nodes in containers of 1 GiB without swap, which are not restarted.
type limitedCluster struct {
	*engine
	t          *testing.T
	containers []string
	url        string // of the first node, which gets all requests
}

func startLimitedCluster(t *testing.T, e *engine) *limitedCluster {
	c := &limitedCluster{engine: e, t: t}
	image := sharedImage(t)
	name := fmt.Sprintf("rondo-memory-%d", os.Getpid())
	e.run(t, "docker", "network", "create", "--internal", name)
	t.Cleanup(func() { e.run(t, "docker", "network", "rm", name) })
	e.run(t, "docker", "volume", "create", name)
	t.Cleanup(func() { e.run(t, "docker", "volume", "rm", name) })

	var urls []string
	nodes := []string{"n1", "n2", "n3"}[:*limitedNodes]
	for _, node := range nodes {
		container := e.run(t, "docker", "run", "-d", "--memory=1g", "--memory-swap=1g", "--no-healthcheck",
			"--network", name, "--network-alias", node, "--hostname", node, "-v", name+":/secret",
			"-e", "RONDO_JOIN="+strings.Join(nodes, ":7072,")+":7072", "-e", "RONDO_FOUNDERS="+strings.Join(nodes, ","),
			"-e", "RONDO_SECRET_FILE=/secret/cluster", "-e", "RONDO_PLAIN_HTTP=true", "-e", "RONDO_ANONYMOUS=admin",
			"-e", "RONDO_BACKUP_TO=/secret/backups", "-e", "RONDO_BACKUP_INTERVAL=off", image)
		t.Cleanup(func() { e.run(t, "docker", "rm", "-f", "-v", container) })
		c.containers = append(c.containers, container)
		address := c.inspect(container, "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")
		urls = append(urls, "http://"+address+":7070")
	}
	for _, url := range urls {
		poll.Until(t, url+" to be ready", 90*time.Second, 100*time.Millisecond, func() error {
			status, body, err := request(http.MethodGet, url+"/readyz", "")
			return poll.Expect(status == http.StatusOK, "got %d %s %v", status, body, err)
		})
	}
	c.url = urls[0]
	return c
}

func (c *limitedCluster) inspect(container, format string) string {
	return c.run(c.t, "docker", "inspect", "-f", format, container)
}

var peakMemory = regexp.MustCompile(`VmHWM:\s*(\d+ kB)`)

// step runs work, checks that all nodes have survived, and logs their peak memory since they started.
func (c *limitedCluster) step(name string, work func()) {
	began := time.Now()
	defer func() { // also explains a failure of work
		var peaks []string
		for _, container := range c.containers {
			pid, state, _ := strings.Cut(c.inspect(container, "{{.State.Pid}} {{.State.Status}} OOMKilled={{.State.OOMKilled}}"), " ")
			assert.Equal(c.t, "running OOMKilled=false", state, name)
			status, _ := os.ReadFile("/proc/" + pid + "/status") // a dead node has none
			if match := peakMemory.FindSubmatch(status); match != nil {
				peaks = append(peaks, string(match[1]))
			}
		}
		c.t.Logf("%s: %v, peaks so far %s", name, time.Since(began).Round(time.Second), strings.Join(peaks, ", "))
	}()
	work()
}

// transferValues sends values through each kind of transfer, and checks that they arrive unchanged.
func (c *limitedCluster) transferValues(count int, value func(int) []byte) {
	c.step("write", func() {
		for i := range count {
			c.send(http.MethodPut, fmt.Sprintf("/v1/kv/files/%d?w=all&timeout=60s", i), value(i))
			c.send(http.MethodPut, fmt.Sprintf("/v1/kv/tiny/%d?timeout=60s", i), []byte("1"))
		}
	})
	c.step("backup", func() { c.runJob("/v1/backups", `{}`) })
	c.step("restore", func() { c.runJob("/v1/backups/latest/restore", `{"bucket":"files","as":"restored"}`) })
	c.step("export into import", func() { c.pipe("restored", "imported") })
	c.step("read", func() {
		for i := range count {
			var object api.Object
			require.NoError(c.t, json.Unmarshal(c.send(http.MethodGet, fmt.Sprintf("/v1/kv/imported/%d?timeout=60s", i), nil), &object))
			versions := len(object.Values) // require.Len would print the values
			require.Equal(c.t, 1, versions, "number of versions of value %d", i)
			require.True(c.t, bytes.Equal(value(i), object.Values[0].Data), "value %d has changed", i)
		}
	})
	c.step("restore over large values", func() {
		c.runJob("/v1/backups/latest/restore", `{"bucket":"tiny","as":"files","overwrite":true}`)
	})
}

// replaceValues imports small values over large ones, in a bucket with the given settings.
func (c *limitedCluster) replaceValues(settings string, count, size int) {
	c.send(http.MethodPut, "/v1/buckets/files", []byte(settings))
	c.step("write", func() {
		document := []byte(`{"padding":"` + strings.Repeat("x", size-1024) + `"}`) // a document has metadata too
		for i := range count {
			c.send(http.MethodPut, fmt.Sprintf("/v1/kv/files/%d?timeout=60s", i), document)
			c.send(http.MethodPut, fmt.Sprintf("/v1/kv/tiny/%d?timeout=60s", i), []byte(`{"a":1}`))
		}
	})
	c.step("import over large values", func() { c.pipe("tiny", "files") })
	c.step("export", func() {
		lines := c.send(http.MethodGet, "/v1/export/files", nil)
		assert.Equal(c.t, count, bytes.Count(lines, []byte("\n")))
		assert.Less(c.t, len(lines), size/2, "a large value was not replaced")
	})
}

// send makes a request that must succeed, and repeats it while the cluster is overloaded.
func (c *limitedCluster) send(method, path string, body []byte) (content []byte) {
	poll.Until(c.t, method+" "+path, 2*time.Minute, time.Second, func() error {
		req, err := http.NewRequestWithContext(c.t.Context(), method, c.url+path, bytes.NewReader(body))
		require.NoError(c.t, err)
		response, err := http.DefaultClient.Do(req)
		require.NoError(c.t, err)
		defer response.Body.Close()
		content, err = io.ReadAll(response.Body)
		require.NoError(c.t, err)
		if response.StatusCode == http.StatusServiceUnavailable {
			return fmt.Errorf("got 503: %s", content)
		}
		require.Less(c.t, response.StatusCode, 300, "%s %s: %s", method, path, content)
		return nil
	})
	return content
}

func (c *limitedCluster) runJob(path, options string) {
	var job api.Job
	require.NoError(c.t, json.Unmarshal(c.send(http.MethodPost, path, []byte(options)), &job))
	poll.Until(c.t, "the job to end", 30*time.Minute, 200*time.Millisecond, func() error {
		require.NoError(c.t, json.Unmarshal(c.send(http.MethodGet, "/v1/jobs/"+job.ID, nil), &job))
		return poll.Expect(job.Ended != nil, "%s", job.State)
	})
	require.Equal(c.t, api.JobSucceeded, job.State, "%s %s", job.Error, job.Failures)
}

// pipe imports the export of a bucket while that is running.
func (c *limitedCluster) pipe(source, target string) {
	export, err := http.Get(c.url + "/v1/export/" + source)
	require.NoError(c.t, err)
	defer export.Body.Close()
	require.Equal(c.t, http.StatusOK, export.StatusCode)

	response, err := http.Post(c.url+"/v1/import/"+target, "application/x-ndjson", export.Body)
	require.NoError(c.t, err)
	defer response.Body.Close()
	result, err := io.ReadAll(response.Body)
	require.NoError(c.t, err)
	require.Equal(c.t, http.StatusOK, response.StatusCode, "%s", result)
}

// importBombs sends eight imports of about 90 kB at once. Each has a line that ends with a string of 90 MiB.
func (c *limitedCluster) importBombs(query, linePrefix string) {
	var bomb strings.Builder
	compressor := gzip.NewWriter(&bomb)
	_, err := io.WriteString(compressor, linePrefix+strings.Repeat(" ", 90<<20)+"\"}\n")
	require.NoError(c.t, err)
	require.NoError(c.t, compressor.Close())

	var imports sync.WaitGroup
	for range 8 {
		imports.Go(func() {
			status, body, err := request(http.MethodPost, c.url+"/v1/import/carts"+query, bomb.String())
			assert.NoError(c.t, err)
			assert.Equal(c.t, http.StatusBadRequest, status, body)
		})
	}
	imports.Wait()
}
