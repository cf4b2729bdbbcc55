package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// saveInput writes a file of count records. record is a format for their numbers, from 0.
func saveInput(t testing.TB, name, head, record, separator, tail string, count int) string {
	records := make([]string, count)
	for i := range records {
		records[i] = fmt.Sprintf(record, i)
	}
	file := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(file, []byte(head+strings.Join(records, separator)+tail), 0o600))
	return file
}

func TestImportLosesNothing(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	_, want := keysOf(t, c)

	posts := saveInput(t, "posts.json", "[", `{"id": 1234567890123456%03d}`, ", ", "]", 1000)
	run(shell.ExitOK, "imported 1,000 records", "import", "posts", posts, "--key-field", "id")
	want("posts", "1234567890123456789", `{"id": 1234567890123456789}`)

	orders := saveInput(t, "orders.csv", "tenant,id,zip,rate\r\n", "a,%[1]d,02134,.50\r\nb,%[1]d,94107,1", "\r\n", "", 5)
	run(shell.ExitFailure, "line 2 has the same key", "import", "orders", orders, "--key-field", "id", "--dry-run")
	run(shell.ExitOK, "imported 10 records", "import", "orders", orders, "--key-field", "tenant", "--key-field", "id", "--number-field", "rate")
	want("orders", "a/4", `{"tenant":"a","id":"4","zip":"02134","rate":0.50}`)

	deals := saveInput(t, "deals", "", `{"key":"D-%d","value":250,"owner":"ann"}`, "", "", 1)
	run(shell.ExitFailure, `unknown field "owner"`, "import", "deals", deals)
	want("deals", "D-0")
}

func TestImportedSessionsExpire(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	run(shell.ExitOK, "", "buckets", "set", "sessions", "--ttl", "24h")
	for fields, ttl := range map[string]time.Duration{
		`,"ttl":"1h"`:                        time.Hour,
		``:                                   24 * time.Hour,
		`,"ttl":"0"`:                         0,
		`,"content_type":"application/json"`: 0, // as exported
	} {
		run(shell.ExitOK, "imported 1 record", "import", "sessions", saveInput(t, "in", "", `{"key":"s%d","value":1`, "", fields+"}", 1))
		session, err := c.Get(t.Context(), "sessions", "s0")
		require.NoError(t, err)
		require.Len(t, session.Values, 1)
		if ttl == 0 {
			assert.Zero(t, session.Values[0].Expires, fields)
		} else {
			assert.WithinDuration(t, time.Now().Add(ttl), session.Values[0].Expires, 10*time.Minute, fields)
		}
	}
}

// BenchmarkImport stores the same records in three nodes from each format. The formats take turns, so that
// a change in the machine's load affects all of them.
func BenchmarkImport(b *testing.B) {
	const records = 10_000
	const object = `{"id":"user-%d","name":"Ann Smith","city":"Portland, Oregon","zip":"97201","note":"Call in the morning"}`
	files := map[string]string{
		"jsonl": saveInput(b, "in.jsonl", "", object, "\n", "\n", records),
		"array": saveInput(b, "in.json", "[", object, ",", "]", records),
		"csv":   saveInput(b, "in.csv", "id,name,city,zip,note\n", `user-%d,Ann Smith,"Portland, Oregon",97201,Call in the morning`, "\n", "\n", records),
	}
	url := cluster(b)
	elapsed := map[string]float64{} // seconds
	for round := 0; b.Loop(); round++ {
		for format, file := range files {
			began := time.Now()
			args := []string{"import", fmt.Sprint(format, round), file, "--key-field", "id", "--node", url}
			require.Equal(b, shell.ExitOK, Main(b.Context(), args, strings.NewReader(""), io.Discard, io.Discard, os.LookupEnv))
			elapsed[format] += time.Since(began).Seconds()
		}
	}
	b.ReportMetric(float64(b.N*records)/elapsed["jsonl"], "jsonl-records/s")
	b.ReportMetric(elapsed["jsonl"]/elapsed["array"], "array/jsonl")
	b.ReportMetric(elapsed["jsonl"]/elapsed["csv"], "csv/jsonl")
}
