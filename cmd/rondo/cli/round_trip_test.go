package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
)

// The pieces of generated data. Each has a special meaning in a URL, in JSON or in CSV, or changes when
// it is decoded and encoded again.
var (
	textPieces   = []string{"a", "B", "007", " ", "/", "..", "%2F", "+", "?", "#", ",", ";", "\t", "\n", "\r\n", `"`, `\`, `\n`, "<&>", "\x01", "é", "e\u0301", "\u2028", "\ufeff", "\ufffd", "😀", "null", "{}"}
	binaryPieces = append([]string{"\x00", "\xff", "\xc3", "\xed\xa0\x80", "\x1f\x8b"}, textPieces...)
	numberPieces = []string{"0", "-0", "1.50", "1E3", "1e-400", "9007199254740993", "-9223372036854775809", "0.1234567890123456789012345678901234567890"}
	spacePieces  = []string{"", "", "", " ", "\t", "\n", "\r\n  "}
)

// generator makes awkward data from a seed.
type generator struct{ *rand.Rand }

func (g generator) oneOf(choices ...string) string { return choices[g.IntN(len(choices))] }

func (g generator) text(pieces []string) (text string) {
	for range g.IntN(5) {
		text += g.oneOf(pieces...)
	}
	return text
}

// keys returns distinct keys.
func (g generator) keys(pieces []string) []string {
	keys := map[string]bool{strings.Repeat("k", api.MaxKey): true}
	for len(keys) < 40 {
		keys[g.oneOf(pieces...)+g.text(pieces)] = true
	}
	return slices.Sorted(maps.Keys(keys))
}

func quoteJSON(text string) string {
	quoted, _ := json.Marshal(text) // cannot fail for a string
	return string(quoted)
}

func (g generator) jsonValue(depth int) string {
	switch kind := g.IntN(5); {
	case kind == 0 && depth > 0:
		return g.jsonObject(depth - 1)
	case kind == 1 && depth > 0:
		return "[" + g.jsonValue(depth-1) + "," + g.oneOf(spacePieces...) + g.jsonValue(depth-1) + "]"
	case kind == 2:
		return g.oneOf("null", "true", "[]", "{}", `"\u00e9\/"`)
	case kind == 3:
		return quoteJSON(g.text(textPieces))
	}
	return g.oneOf(numberPieces...)
}

func (g generator) jsonObject(depth int) string {
	var fields []string
	for _, name := range []string{"value", "key", "base64", "error", "Item", "$add", "", "a.b", "\n"} {
		if g.IntN(4) == 0 {
			fields = append(fields, g.oneOf(spacePieces...)+quoteJSON(name)+":"+g.jsonValue(depth))
		}
	}
	return "{" + strings.Join(fields, ",") + "}"
}

func (g generator) value() (contentType, data string) {
	switch g.IntN(4) {
	case 0:
		return g.oneOf("text/plain", "text/csv; charset=latin1", "image/png", "application/octet-stream"), g.text(binaryPieces)
	case 1:
		return g.oneOf("text/plain; charset=utf-8", "application/octet-stream"), g.jsonValue(1)
	}
	return g.oneOf("application/json", "application/geo+json"), g.oneOf(spacePieces...) + g.jsonValue(3) + g.oneOf(spacePieces...)
}

// roundTrip moves generated data through a real cluster.
type roundTrip struct {
	*testing.T
	generator
	url    string
	client *client.Client
}

// forEachSeed runs a test against one cluster. Each seed must use its own buckets.
func forEachSeed(t *testing.T, test func(r *roundTrip, seed uint64)) {
	url := cluster(t)
	c, err := client.New(client.Config{Nodes: []string{url}, Timeout: time.Minute})
	require.NoError(t, err)
	defer c.Close()
	for seed := range uint64(effort.PickNightly(effort.Pick(1, 3), 6)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			test(&roundTrip{T: t, generator: generator{rand.New(rand.NewPCG(seed, 0))}, url: url, client: c}, seed)
		})
	}
}

func (r *roundTrip) rondo(stdin string, args ...string) string {
	r.Helper()
	stdout, stderr, code := rondo(r.T, &fake{url: r.url}, stdin, args...)
	require.Equal(r, shell.ExitOK, code, "rondo %s: %s", strings.Join(args, " "), stderr)
	return stdout
}

// call sends a request that must succeed. headers are pairs of a name and a value.
func (r *roundTrip) call(method, path, body string, headers ...string) string {
	r.Helper()
	request, err := http.NewRequestWithContext(r.Context(), method, r.url+path, strings.NewReader(body))
	require.NoError(r, err)
	for header := range slices.Chunk(headers, 2) {
		request.Header.Set(header[0], header[1])
	}
	response, err := http.DefaultClient.Do(request)
	require.NoError(r, err)
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	require.NoError(r, err)
	require.Less(r, response.StatusCode, 300, "%s %s: %s", method, path, answer)
	return string(answer)
}

// runJob starts a job, and waits for its success.
func (r *roundTrip) runJob(path, body string) {
	r.Helper()
	answer := r.call(http.MethodPost, path, body, "Content-Type", "application/json")
	for {
		var job api.Job
		require.NoError(r, json.Unmarshal([]byte(answer), &job))
		if job.State.IsFinal() {
			require.Equal(r, api.JobSucceeded, job.State, answer)
			return
		}
		answer = r.call(http.MethodGet, fmt.Sprint("/v1/jobs/", job.ID, "?wait=10s"), "")
	}
}

// storedVersion is what a transfer must keep of a version.
type storedVersion struct{ contentType, data, expires string }

// contents returns all versions in a bucket, by key. It does not use an export.
func (r *roundTrip) contents(bucket string) map[string][]storedVersion {
	r.Helper()
	var keys []string
	for key, err := range r.client.List(r.Context(), bucket, "") {
		require.NoError(r, err)
		keys = append(keys, key)
	}
	contents := map[string][]storedVersion{}
	for object, err := range r.client.GetAll(r.Context(), bucket, keys) {
		require.NoError(r, err)
		key := string(object.Key)
		for _, v := range object.Values {
			contents[key] = append(contents[key], storedVersion{v.ContentType, string(v.Data), v.Expires.Format(time.RFC3339Nano)})
		}
	}
	return contents
}

// fill writes generated keys, each up to three times and concurrently where the bucket allows that.
func (r *roundTrip) fill(bucket, kind string) {
	for _, key := range r.keys(binaryPieces) {
		for range 1 + r.IntN(3) {
			options := client.Options{W: "all", Context: client.NoContext, TTL: client.NoExpiry}
			if r.IntN(2) == 0 {
				options.TTL = time.Duration(1+r.IntN(1000)) * time.Hour
			}
			var data string
			options.ContentType, data = r.value()
			switch kind {
			case "merge":
				options.ContentType, data = "application/json", r.jsonObject(3)
			case "linearizable":
				options.W, options.Context = "", ""
			}
			_, err := r.client.With(options).Put(r.Context(), bucket, key, []byte(data))
			require.NoError(r, err, "put %q as %s: %q", key, options.ContentType, data)
		}
		if kind == "merge" && r.IntN(2) == 0 {
			_, err := r.client.Patch(r.Context(), bucket, key, []byte(`{"n":{"$add":9007199254740993}}`))
			require.NoError(r, err)
		}
	}
}

// Every way out of a bucket, followed by its way in, gives the same keys, bytes, types, expiries and siblings.
func TestBucketsRoundTrip(t *testing.T) {
	t.Parallel()
	settings := map[string]string{
		"siblings":     `{"ttl":"2000h"}`,
		"lww":          `{"resolve":"lww","group":"/"}`,
		"merge":        `{"resolve":"merge","index":["n"]}`,
		"linearizable": `{"consistency":"linearizable"}`,
	}
	forEachSeed(t, func(r *roundTrip, seed uint64) {
		kinds := slices.Sorted(maps.Keys(settings))
		for _, kind := range kinds {
			source := fmt.Sprint(kind, seed)
			r.call(http.MethodPut, "/v1/buckets/"+source, settings[kind])
			r.fill(source, kind)
		}
		dir := r.TempDir()
		location := filepath.Join(dir, "backup")
		r.rondo("", "backup", location)
		r.runJob("/v1/backups", "{}")

		for _, kind := range kinds {
			source := fmt.Sprint(kind, seed)
			want := r.contents(source)
			require.Len(r, want, 40)
			for _, way := range []string{"pipe", "ndjson", "ndjson.gz", "ndjson.zst", "http", "copy", "restore", "job"} {
				target := source + "-" + way
				create := func() { r.call(http.MethodPut, "/v1/buckets/"+target, settings[kind]) }
				switch way {
				case "pipe":
					create()
					r.rondo(r.rondo("", "export", source), "import", target)
				case "http":
					create()
					r.call(http.MethodPost, "/v1/import/"+target, r.call(http.MethodGet, "/v1/export/"+source, ""))
				case "copy":
					r.rondo("", "copy", source, target)
				case "restore":
					r.rondo("", "restore", location, "--bucket", source, "--as", target)
				case "job":
					r.runJob("/v1/backups/latest/restore", fmt.Sprintf(`{"bucket":%q,"as":%q}`, source, target))
				default:
					create()
					file := filepath.Join(dir, kind+"."+way)
					r.rondo("", "export", source, file)
					r.rondo("", "import", target, file)
				}
				require.Equal(r, want, r.contents(target), target)
			}
		}
	})
}
