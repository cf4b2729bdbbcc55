//go:build system && linux

package perf

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	debianSet = "Debian"

	// numberField holds the number of each record. Output that is not decoded is checked by counting this name.
	numberField = "seq_no"

	maxItemText = 390_000 // DynamoDB's items end at 400 KB
)

// dataSet is the records of one size.
type dataSet struct {
	name    string
	records []map[string]any // without the fields that keys, the index and the filter need
	group   int              // records in one batch, range or index query
	stored  map[bool]*storedSet
}

func widthDataSets(t *testing.T) []*dataSet {
	const otherFields = 62 // bytes
	return []*dataSet{
		{name: "100 B", records: textRecords(3000, 100-otherFields), group: 100},
		{name: "10 KB", records: textRecords(300, 10_000-otherFields), group: 100},
		{name: "1 MB", records: textRecords(4, 1_000_000-otherFields), group: 2},
		{name: debianSet, records: debianPackages(t, 3000), group: 100},
	}
}

// textRecords returns records with one field of random letters and spaces.
func textRecords(count, length int) (records []map[string]any) {
	const alphabet = "abcdefghijklmnopqrstuvwxyz     "
	random := rand.New(rand.NewPCG(1, 1))
	text := make([]byte, length)
	for range count {
		for i := range text {
			text[i] = alphabet[random.IntN(len(alphabet))]
		}
		records = append(records, map[string]any{"text": string(text)})
	}
	return records
}

// debianPackages returns packages from all over the index that "apt-get update" has stored.
func debianPackages(t *testing.T, count int) (records []map[string]any) {
	lists, err := filepath.Glob("/var/lib/apt/lists/*_main_binary-*_Packages*")
	require.NoError(t, err)
	var index []byte
	if len(lists) > 0 {
		index, err = exec.CommandContext(t.Context(), "/usr/lib/apt/apt-helper", append([]string{"cat-file"}, lists...)...).Output()
		require.NoError(t, err)
	}
	stanzas := bytes.Split(bytes.TrimSpace(index), []byte("\n\n"))
	if len(stanzas) < count {
		effort.Missing(t, `Debian's package index is needed: run "apt-get update"`)
	}

	for i := range count {
		record := map[string]any{}
		unfolded := strings.ReplaceAll(string(stanzas[i*len(stanzas)/count]), "\n ", " ")
		for line := range strings.SplitSeq(unfolded, "\n") {
			name, text, _ := strings.Cut(line, ":")
			record[name] = strings.TrimSpace(text)
		}
		records = append(records, record)
	}
	return records
}

// record is a line of an import.
type record struct {
	Key   string          `json:"key"`
	Value json.RawMessage `json:"value"`
}

// storedSet is a data set in a bucket or a table. Writes go to a second one.
type storedSet struct {
	node    string
	bucket  string
	group   int
	records []record
	file    string // has the imported records as JSON Lines
	token   string // of a watch, from before the first record
}

// store writes the data set into a bucket or a table, unless it has done that before.
func (d *dataSet) store(t *testing.T, plain *plainHTTP, asTable bool) *storedSet {
	if s := d.stored[asTable]; s != nil {
		return s
	}
	s := &storedSet{node: plain.node, group: d.group, file: filepath.Join(t.TempDir(), "records.ndjson")}
	s.bucket = strings.ToLower(strings.ReplaceAll(d.name, " ", ""))
	if asTable {
		s.bucket += "-table"
		plain.createTables(t, s)
	} else {
		plain.createBuckets(t, s)
	}

	var lines bytes.Buffer
	for number, fields := range d.records {
		fields = maps.Clone(fields)
		fields["pk"] = fmt.Sprint("g", number/d.group)
		fields["sk"] = fmt.Sprintf("%05d", number)
		fields["tag"] = fmt.Sprint("t", number%(len(d.records)/d.group))
		fields[numberField] = number
		if text, found := fields["text"].(string); found && asTable {
			fields["text"] = text[:min(len(text), maxItemText)]
		}
		r := record{Key: fmt.Sprint(fields["pk"], "/", fields["sk"]), Value: mustMarshal(t, fields)}
		s.records = append(s.records, r)
		lines.Write(append(mustMarshal(t, r), '\n'))
	}
	imported := bytes.SplitAfter(lines.Bytes(), []byte("\n"))[:len(s.imported())]
	require.NoError(t, os.WriteFile(s.file, bytes.Join(imported, nil), 0o600))
	require.NoError(t, os.WriteFile(s.valueFile(), s.records[0].Value, 0o600))
	plain.document(t, http.MethodPost, "/v1/import/"+s.bucket, lines.Bytes())
	poll.Until(t, "the index", time.Minute, 0, func() error {
		return plain.send(http.MethodGet, s.job("index").Path, nil, nil, discardBody)
	})

	if d.stored == nil {
		d.stored = map[bool]*storedSet{}
	}
	d.stored[asTable] = s
	return s
}

// imported returns the records that the operation "import" writes. They are fewer, because writes take longer.
func (s *storedSet) imported() []record { return s.records[:max(len(s.records)/3, s.group)] }

func (s *storedSet) valueFile() string { return s.file + ".first" }

func (s *storedSet) writeBucket() string { return s.bucket + "-written" }

func mustMarshal(t *testing.T, document any) []byte {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	require.NoError(t, encoder.Encode(document))
	return bytes.TrimSpace(text.Bytes())
}

// job is one operation on a stored data set. The scripts receive it as JSON.
type job struct {
	set   *storedSet
	pages []string // the paths of the bare requests, once curl has needed them

	Operation string   `json:"operation"`
	Bucket    string   `json:"bucket"`
	File      string   `json:"file"`
	Keys      []string `json:"keys"`    // of a batch; a get or a put has the first
	Where     string   `json:"where"`   // matches 1 record in 1,000, and at least one
	Token     string   `json:"token"`   // of a watch
	Records   int      `json:"records"` // how many the operation reads, writes or counts

	// The bare request. A listing continues with its cursors.
	Method string `json:"method"`
	Path   string `json:"path"`
}

// The range and the index query of every data set.
const (
	widthGroup = "g0"
	widthTag   = "t0"
)

func (s *storedSet) job(operation string) *job {
	j := &job{set: s, Operation: operation, Bucket: s.bucket, File: s.file, Token: s.token, Records: len(s.records), Method: http.MethodGet}
	for i := range s.group {
		j.Keys = append(j.Keys, s.records[i*len(s.records)/s.group].Key)
	}
	listing := "/v1/kv/" + s.bucket + "?values=true&limit=1000"
	switch operation {
	case "get":
		j.Path = "/v1/kv/" + s.bucket + "/" + j.Keys[0]
		j.Records = 1
	case "batch":
		j.Method = http.MethodPost
		j.Path = "/v1/kv/" + s.bucket
		j.Records = s.group
	case "range":
		j.Path = listing + "&prefix=" + widthGroup + "/"
		j.Records = s.group
	case "listing":
		j.Path = listing
	case "index":
		j.Path = listing + "&by=tag&is=" + widthTag
		j.Records = s.group
	case "filter":
		j.Records = max(len(s.records)/1000, 1)
		j.Where = fmt.Sprintf(`{%q:{"$lt":%d}}`, numberField, j.Records)
		j.Path = listing + "&where=" + url.QueryEscape(j.Where)
	case "count":
		j.Path = "/v1/kv/" + s.bucket + "?count=true"
	case "watch":
		j.Path = watchPath(s.bucket, s.token)
	case "export":
		j.Path = "/v1/export/" + s.bucket
	case "put":
		j.Bucket = s.writeBucket()
		j.Method = http.MethodPut
		j.Path = "/v1/kv/" + j.Bucket + "/" + j.Keys[0]
		j.Records = 1
	case "import":
		j.Bucket = s.writeBucket()
		j.Method = http.MethodPost
		j.Path = "/v1/import/" + j.Bucket
		j.Records = len(s.imported())
	}
	return j
}

// watchPath returns the request for one page of the changes after a token.
func watchPath(bucket, token string) string {
	return "/v1/watch/" + bucket + "?wait=1ms&since=" + url.QueryEscape(token)
}
