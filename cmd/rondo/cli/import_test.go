package cli

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// writeLines makes a file of n records with keys k0…; line i has the value {"k":"k<i>","i":i}.
func writeLines(t *testing.T, n int) string {
	t.Helper()
	var b bytes.Buffer
	for i := range n {
		fmt.Fprintf(&b, "{\"k\":\"k%d\",\"i\":%d}\n", i, i)
	}
	path := filepath.Join(t.TempDir(), "lines.ndjson")
	require.NoError(t, os.WriteFile(path, b.Bytes(), 0o644))
	return path
}

// point is what tests look at in a checkpoint.
type point struct{ Records, Line, Failed int64 }

func readPoint(t *testing.T, path string) point {
	t.Helper()
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	var c point
	require.NoError(t, json.Unmarshal(b, &c))
	return c
}

// After an interruption, the next run must store exactly the missing lines.
func TestImportResumes(t *testing.T) {
	f := newFake(t)
	const n = 6000
	file := writeLines(t, n)
	point := filepath.Join(t.TempDir(), "point")
	ctx, cancel := context.WithCancel(context.Background())
	f.refuse = func(*http.Request) (int, string) {
		if f.puts == n/2 {
			cancel()
		}
		return 0, ""
	}
	args := []string{
		"import", "b", file, "--key-field", "k", "--resume", point, "--parallel=1", "--node", f.url,
	}
	var errs bytes.Buffer
	code := Main(ctx, args, strings.NewReader(""), io.Discard, &errs, os.LookupEnv)
	require.Equal(t, shell.ExitFailure, code)
	require.Contains(t, errs.String(), "error: interrupted\nnext:  run the same command to continue after line ")
	c := readPoint(t, point)
	// two requests, and what was read for a third
	assert.GreaterOrEqual(t, c.Line, int64(n/2))
	assert.LessOrEqual(t, c.Line, int64(n/2+1500))
	assert.Equal(t, c.Line, c.Records)
	before := f.puts
	_, stderr, code := rondo(t, f, "", args[:7]...)
	require.Equal(t, shell.ExitOK, code, stderr)
	require.Contains(t, stderr, "import: continuing after line ")
	if again, want := f.puts-before, n-int(c.Line); again != want {
		t.Errorf("got %d writes in the second run, want the %d lines after the checkpoint", again, want)
	}
	for i := range n {
		key := fmt.Sprintf("k%d", i)
		if got, want := string(f.value(t, "b", key)), fmt.Sprintf(`{"k":"k%d","i":%d}`, i, i); got != want {
			t.Fatalf("%s: got %s, want %s", key, got, want)
		}
	}
	before = f.puts
	_, stderr, code = rondo(t, f, "", args[:7]...)
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Equal(t, before, f.puts, "a finished import must not write again")
	if c := readPoint(t, point); c.Line != n {
		t.Errorf("got checkpoint at line %d, want the end", c.Line)
	}
}

// Import accepts byte order marks, white-space-only lines and compression. An unsupported format is
// reported once, not for every line.
func TestImportOfForeignFiles(t *testing.T) {
	const lines = "{\"id\":\"a\"}\r\n \t\r\n\n{\"id\":\"b\"}"
	var zipped, zst bytes.Buffer
	z := gzip.NewWriter(&zipped)
	e, err := zstd.NewWriter(&zst, zstd.WithEncoderConcurrency(1))
	require.NoError(t, err)
	for _, w := range []io.WriteCloser{z, e} {
		_, err := io.WriteString(w, "\ufeff"+lines)
		require.NoError(t, err)
		require.NoError(t, w.Close())
	}
	for name, text := range map[string]string{
		"plain": lines, "marked": "\ufeff" + lines, "gzip": zipped.String(), "zstd": zst.String(),
	} {
		f := newFake(t)
		file := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(file, []byte(text), 0o644))
		for _, from := range []string{file, "-"} {
			_, stderr, code := rondo(t, f, text, "import", "b", from, "--key-field", "id")
			assert.Equal(t, shell.ExitOK, code, "%s from %s", name, from)
			assert.Contains(t, stderr, "imported 2 records", "%s from %s", name, from)
			assert.Contains(t, stderr, "0 failed, 2 blank", "%s from %s", name, from)
		}
		point := filepath.Join(t.TempDir(), "point")
		for _, want := range []string{"imported 2 records", "imported 0 records"} {
			_, stderr, code := rondo(t, f, "", "import", "b", file, "--key-field", "id", "--resume", point)
			assert.Equal(t, shell.ExitOK, code, "%s with --resume", name)
			assert.Contains(t, stderr, want, "%s with --resume", name)
		}
	}
	for _, text := range []string{"\xff\xfe\x00\x00", "PK\x03\x04...", "\x1f\x8b..."} {
		_, stderr, code := rondo(t, newFake(t), text, "import", "b", "-")
		assert.NotZero(t, code, "%q", text)
		assert.NotContains(t, stderr, "line 1", "%q", text)
	}
}

func TestImportOfCSVNamesTheFormat(t *testing.T) {
	_, stderr, code := rondo(t, newFake(t), "id,name\n1,Ann\n", "import", "b", "--key-field", "id")
	assert.Equal(t, shell.ExitFailure, code)
	assert.Contains(t, stderr, "to csv, tsv or json")
}

func TestCheckpointBelongsToItsInput(t *testing.T) {
	f := newFake(t)
	file, other := writeLines(t, 100), writeLines(t, 101)
	point := filepath.Join(t.TempDir(), "point")
	_, stderr, code := rondo(t, f, "", "import", "b", file, "--key-field", "k", "--resume", point)
	require.Equal(t, shell.ExitOK, code, stderr)
	// The same lines and one more: it goes on. Changed lines, another bucket, another field:
	// refused.
	_, stderr, code = rondo(t, f, "", "import", "b", other, "--key-field", "k", "--resume", point)
	assert.Equal(t, shell.ExitOK, code, "a file that grew")
	assert.Contains(t, stderr, "imported 1 record", "a file that grew")
	b, err := os.ReadFile(other)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(other, bytes.Replace(b, []byte(`"i":99`), []byte(`"i":98`), 1), 0o644))
	for _, args := range [][]string{
		{"import", "b", other, "--key-field", "k", "--resume", point},
		{"import", "c", file, "--key-field", "k", "--resume", point},
		{"import", "b", file, "--resume", point},
		{"import", "b", file, "--key-field", "k", "--resume", file},
	} {
		if _, stderr, code := rondo(t, f, "", args...); code != shell.ExitUsage {
			t.Errorf("%v: got exit %d, want %d:\n%s", args, code, shell.ExitUsage, stderr)
		}
	}
}

func TestImportRetries(t *testing.T) {
	f := newFake(t)
	failures := map[string]int{}
	f.refuse = func(r *http.Request) (int, string) {
		failures[r.URL.Path]++
		if failures[r.URL.Path] < 3 {
			return []int{503, 504}[failures[r.URL.Path]-1], "quorum_timeout"
		}
		return 0, ""
	}
	_, stderr, code := rondo(t, f, "", "import", "b", writeLines(t, 40), "--key-field", "k")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Contains(t, stderr, "imported 40 records")
	assert.Contains(t, stderr, "80 retries")
}

func TestImportGivesUp(t *testing.T) {
	f := newFake(t)
	f.refuse = func(*http.Request) (int, string) { return 503, "quorum_unavailable" }
	point := filepath.Join(t.TempDir(), "point")
	_, stderr, code := rondo(t, f, "", "import", "b", writeLines(t, 40), "--key-field", "k", "--retry-for", "200ms", "--resume", point)
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Contains(t, stderr, "was not acknowledged for 200ms")
	assert.Contains(t, stderr, "rondo status shows what is down")
	if _, err := os.Stat(point); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got a checkpoint, want nothing done and nothing failed for good: %v", err)
	}
}

func TestImportRemembersFailedLines(t *testing.T) {
	f := newFake(t)
	f.refuse = func(r *http.Request) (int, string) {
		if strings.HasSuffix(r.URL.Path, "k7") {
			return 413, "too_large"
		}
		return 0, ""
	}
	point := filepath.Join(t.TempDir(), "point")
	file := writeLines(t, 20)
	for i := range 2 { // the second run has nothing to do, and still says so
		_, stderr, code := rondo(t, f, "", "import", "b", file, "--key-field", "k", "--resume", point)
		assert.Equal(t, shell.ExitFailure, code, "run %d", i)
		assert.Contains(t, stderr, "line 8 (key k7): the test says so (413 too_large", "run %d", i)
		assert.Contains(t, stderr, "1 failed", "run %d", i)
	}
	if got, want := len(f.keys["b"]), 19; got != want {
		t.Errorf("got %d keys, want %d", got, want)
	}
}

// TestImportKeepsTheOrderOfAKey has many lines for few keys: the last one of each must win.
func TestImportKeepsTheOrderOfAKey(t *testing.T) {
	f := newFake(t)
	var in strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&in, "{\"key\":\"k%d\",\"value\":%d}\n", i%5, i)
	}
	_, stderr,
		code := rondo(t, f, in.String(), "import", "b", "-", "--parallel", "16", "--duplicates", "last")
	require.Equal(t, shell.ExitOK, code, stderr)
	for k := range 5 {
		if got, want := string(f.value(t, "b", fmt.Sprintf("k%d", k))),
			fmt.Sprint(1995+k); got != want {
			t.Errorf("k%d: got %s, want the last line's %s", k, got, want)
		}
	}
}

// Values are imported with their exact expiry times, and skipped if those have passed.
func TestImportKeepsExpiry(t *testing.T) {
	f := newFake(t)
	now := time.Now()
	at := func(left time.Duration) string {
		return now.Add(left).UTC().Format(time.RFC3339Nano)
	}
	value := func(expires string) string {
		return `{"content_type":"application/json","expires":"` + expires + `","value":1}`
	}
	var lines strings.Builder
	fmt.Fprintf(&lines, `{"key":"soon","content_type":"application/json","expires":%q,"value":1}`+
		"\n",
		at(time.Hour))
	fmt.Fprintf(&lines, `{"key":"late","content_type":"application/json","expires":%q,"value":1}`+
		"\n",
		at(-time.Hour))
	fmt.Fprintf(&lines, `{"key":"far","content_type":"application/json","expires":"2199-01-01T00:00:00Z","value":1}`+"\n")
	fmt.Fprintf(&lines, `{"key":"some","values":[%s,%s,%s]}`+"\n", value(at(time.Hour)),
		`{"content_type":"application/json","value":2}`, value(at(-time.Hour)))
	fmt.Fprintf(&lines, `{"key":"none","values":[%s,%s]}`+"\n", value(at(-time.Hour)), value(at(-time.Minute)))
	file := filepath.Join(t.TempDir(), "lines")
	require.NoError(t, os.WriteFile(file, []byte(lines.String()), 0o644))
	_, stderr, code := rondo(t, f, "", "import", "b", file, "--resume", file+".point")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Contains(t, stderr, "imported 3 records")
	assert.Contains(t, stderr, "skipped 2 records: they have expired")
	inAnHour := fmt.Sprintf(`,"expires":%q`, at(time.Hour))
	for key, want := range map[string][]string{
		"soon": {inAnHour},
		"late": nil,
		"far":  {`,"expires":"2199-01-01T00:00:00Z"`},
		"some": {inAnHour, ""},
		"none": nil,
	} {
		var got []string
		if o := f.keys["b"][key]; o != nil {
			for _, v := range o.versions {
				got = append(got, v.expires)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
	if c := readPoint(t, file+".point"); c.Line != 5 {
		t.Errorf("the checkpoint is at line %d, want 5", c.Line)
	}
}

// An import stops if every line would be rejected. Once the cause is fixed, the same command
// resumes.
func TestImportAbortsOnFatalError(t *testing.T) {
	f := newFake(t)
	var why atomic.Pointer[string]
	f.refuse = func(r *http.Request) (int, string) {
		if code := why.Load(); code != nil && r.Method != "GET" {
			return 403, *code
		}
		return 0, ""
	}
	file := filepath.Join(t.TempDir(), "lines")
	lines := `{"key":"a","value":1}` + "\n" + `{"key":"b","value":2}` + "\n"
	require.NoError(t, os.WriteFile(file, []byte(lines), 0o644))
	for _, code := range []string{"forbidden", "read_only"} {
		why.Store(&code)
		_, stderr, exit := rondo(t, f, "", "import", "b", file, "--resume", file+".point")
		assert.NotZero(t, exit, code)
		assert.Contains(t, stderr, code, code)
	}
	why.Store(nil)
	_, stderr, exit := rondo(t, f, "", "import", "b", file, "--resume", file+".point")
	assert.Zero(t, exit)
	assert.Contains(t, stderr, "imported 2 records")

	other := newFake(t)
	other.refuse = func(r *http.Request) (int, string) {
		if r.Header.Get("Rondo-Context") != "" {
			return 400, "invalid_argument"
		}
		return 0, ""
	}
	_, stderr, exit = rondo(t, other, "", "import", "b", file, "--resume", file+".point")
	assert.Equal(t, 2, exit, "into another cluster")
	assert.Contains(t, stderr, "another cluster", "into another cluster")
}

// A line that is invalid, or whose key the user may not write, does not affect the others.
func TestImportSkipsBadLines(t *testing.T) {
	f := newFake(t)
	f.refuse = func(r *http.Request) (int, string) {
		if strings.HasSuffix(r.URL.Path, "/secret") {
			return 403, "forbidden"
		}
		return 0, ""
	}
	lines := `{"key":"a","value":1}` + "\n" + `{"key":"secret","value":1}` + "\n" +
		`{"key":"b","value":2}` + "\n"
	_, stderr, exit := rondo(t, f, lines, "import", "b", "-")
	assert.Equal(t, 1, exit, "a key that is forbidden")
	assert.Contains(t, stderr, "imported 2 records", "a key that is forbidden")
}

// A line that is not UTF-8 does not affect the others either, but an invalid flag ends the import.
func TestImportOfInvalidUTF8(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	file := filepath.Join(t.TempDir(), "lines")
	bad := `{"k":"a","v":1}` + "\n{\"k\":\"b\",\"v\":\"caf\xe9\"}\n" + `{"k":"c","v":1}` + "\n"
	require.NoError(t, os.WriteFile(file, []byte(bad), 0o644))
	run(shell.ExitFailure, "imported 2 records", "import", "b", file, "--key-field", "k")
	o, err := c.Get(t.Context(), "b", "c")
	require.NoError(t, err)
	assert.Len(t, o.Values, 1)
	run(shell.ExitUsage, "w=4", "import", "b", file, "--key-field", "k", "--w", "4")
}
