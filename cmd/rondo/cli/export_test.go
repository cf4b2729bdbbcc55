package cli

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// For random keys and values, exporting, importing and exporting again gives the same lines.
func TestExportImportRoundTrip(t *testing.T) {
	f := newFake(t)
	rapid.Check(t, func(rt *rapid.T) {
		f.keys = map[string]map[string]*stored{"a": {}}
		for range rapid.IntRange(1, 5).Draw(rt, "keys") {
			key := string(rapid.SliceOfN(rapid.Byte(), 1, 20).Draw(rt, "key"))
			o := &stored{written: true}
			for id := range rapid.IntRange(1, 3).Draw(rt, "versions") {
				v := version{
					id: 10 - id, contentType: "application/octet-stream",
					data: rapid.SliceOf(rapid.Byte()).Draw(rt, "bytes"),
				}
				switch rapid.IntRange(0, 2).Draw(rt, "kind") {
				case 0:
					v.contentType, v.data = "text/plain; charset=utf-8",
						[]byte(rapid.String().Draw(rt, "text"))
				case 1:
					v.contentType = "application/json"
					v.data = []byte(rapid.SampledFrom([]string{
						`{"a":1}`, " [1, 2]\n", "{\r\n}", `12345678901234567890`, `"é\u00e9"`,
						"\"\xff\"", " null ",
					}).Draw(rt, "json"))
				}
				o.versions = append(o.versions, v)
			}
			f.keys["a"][key] = o
		}
		first, stderr, code := rondo(t, f, "", "export", "a")
		require.Equal(rt, shell.ExitOK, code, "export: %s", stderr)
		_, stderr, code = rondo(t, f, first, "import", "b")
		require.Equal(rt, shell.ExitOK, code, "import: %s\n%s", stderr, first)
		for key, want := range f.keys["a"] {
			got := f.keys["b"][key]
			require.NotNil(rt, got, "key %q", key)
			require.Len(rt, got.versions, len(want.versions), "key %q", key)
			for i, v := range want.versions {
				require.Equal(rt, v.contentType, got.versions[i].contentType, "key %q", key)
				require.Equal(rt, string(v.data), string(got.versions[i].data), "key %q", key)
			}
		}
		second, _, _ := rondo(t, f, "", "export", "b")
		require.Equal(rt, first, second)
	})
}

// Exports several pages, some with large values, from a node that fails intermittently.
func TestExportWalksAllPages(t *testing.T) {
	f := newFake(t)
	f.keys["b"] = map[string]*stored{}
	for i := range 2500 {
		data := fmt.Appendf(nil, `{"i":%d}`, i)
		if i%500 == 0 {
			data = []byte(`"` + strings.Repeat("x", 3<<20) + `"`)
		}
		f.keys["b"][fmt.Sprintf("k%04d", i)] = &stored{
			versions: []version{{id: 1, contentType: "application/json", data: data}},
		}
	}
	calls := 0
	f.refuse = func(*http.Request) (int, string) {
		calls++
		if calls%3 == 0 {
			return 503, "not_ready"
		}
		return 0, ""
	}
	file := filepath.Join(t.TempDir(), "out")
	_, stderr, code := rondo(t, f, "", "export", "b", file)
	require.Equal(t, shell.ExitOK, code, stderr)
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	lines := bytes.Split(bytes.TrimSuffix(b, []byte("\n")), []byte("\n"))
	if len(lines) != 2500 {
		t.Fatalf("got %d lines, want 2500", len(lines))
	}
	for i, line := range lines {
		want := fmt.Sprintf(`{"key":"k%04d",`, i)
		require.Equal(t, want, string(line[:min(len(line), len(want))]))
	}
}

// The file extension selects the compression, and import reads the result.
func TestExportCompresses(t *testing.T) {
	f := newFake(t)
	rondo(t, f, "", "put", "a", "k", `{"n":1}`)
	plain, _, _ := rondo(t, f, "", "export", "a")
	for end, magic := range map[string]string{
		".ndjson": plain, ".gz": "\x1f\x8b", ".zst": "\x28\xb5\x2f\xfd",
	} {
		file := filepath.Join(t.TempDir(), "a"+end)
		_, stderr, code := rondo(t, f, "", "export", "a", file)
		b, err := os.ReadFile(file)
		assert.Equal(t, shell.ExitOK, code, "%s: %s", end, stderr)
		require.NoError(t, err)
		assert.Equal(t, magic, string(b[:min(len(b), len(magic))]), end)
		_, stderr, code = rondo(t, f, "", "import", "b"+end, file)
		assert.Equal(t, shell.ExitOK, code, "import of %s: %s", end, stderr)
		if again, _, _ := rondo(t, f, "", "export", "b"+end); again != plain {
			t.Errorf("%s: got %q, want %q", end, again, plain)
		}
		_, stderr, code = rondo(t, f, string(b[:len(b)-5]), "import", "c", "-")
		if end != ".ndjson" {
			assert.NotEqual(t, shell.ExitOK, code, "a truncated %s", end)
			assert.Contains(t, stderr, "truncated", "a truncated %s", end)
		}
	}
}

// An export that fails halfway leaves neither the file nor a temporary one.
func TestExportLeavesNoPartialFile(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	f.refuse = func(*http.Request) (int, string) { return 500, "internal" }
	dir := t.TempDir()
	_, stderr, code := rondo(t, f, "", "export", "b", filepath.Join(dir, "out"))
	assert.Equal(t, shell.ExitFailure, code, stderr)
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	assert.Empty(t, left)
}

func TestJSONWithLineBreaksIsJSONInEveryOutput(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	rondo(t, f, "{\r\n  \"n\": 1\n}\n", "put", "b", "indented", "-")
	rondo(t, f, "{\"n\":1}\n", "put", "b", "echo", "-")

	out, stderr, code := rondo(t, f, "", "export", "b", "--values-only")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Equal(t, "{\"n\":1}\n{\"n\":1}\n", out)
	for _, command := range []string{"export b", "get b indented echo -o json"} {
		out, _, _ := rondo(t, f, "", strings.Fields(command)...)
		assert.Equal(t, 2, strings.Count(out, `"value":{"n":1},"base64":`), "%s: %s", command, out)
	}
}

func TestExportRefusesNamesOfOtherFormats(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	rondo(t, f, "", "put", "b", "k", "1")
	dir := t.TempDir()
	for _, name := range []string{"out.csv", "OUT.TSV", "out.Csv.GZ", "out.xlsx", "out.tsv.zst", "out.ndjson.xz"} {
		_, stderr, code := rondo(t, f, "", "export", "b", filepath.Join(dir, name))
		assert.Equal(t, shell.ExitUsage, code, name)
		assert.Contains(t, stderr, "export writes JSON Lines", name)
		assert.NoFileExists(t, filepath.Join(dir, name))
	}
	for name, start := range map[string]string{"out.json": `{"key"`, "csv": `{"key"`, "OUT.JSON.GZ": "\x1f\x8b"} {
		_, stderr, code := rondo(t, f, "", "export", "b", filepath.Join(dir, name))
		require.Equal(t, shell.ExitOK, code, stderr)
		data, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		assert.Equal(t, start, string(data[:len(start)]), name)
	}
}
