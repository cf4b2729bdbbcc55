package cli

import (
	"bytes"
	"context"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

var rewrite = flag.Bool("rewrite", false, "replace the expected output in the sessions of testdata")

// timing is what differs from run to run in the output of long commands.
var timing = regexp.MustCompile(`in [0-9.]+(µs|ms|s), [0-9,]+/s`)

// TestSessions runs the command lines of testdata/*.txt against a fake node and compares what they
// print. In the files, "$ rondo …" is a command, "## " a comment, "<<< text" gives it standard
// input, DIR is a folder of its own, lines with "! " are standard error, and "exit N" is an exit
// code other than 0. With -rewrite, the files are rewritten.
func TestSessions(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err, "no sessions in testdata")
	require.NotEmpty(t, files, "no sessions in testdata")
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			require.NoError(t, err)
			f := newFake(t)
			f.pages = fixtures()
			if strings.HasSuffix(file, "ring.txt") {
				f.answer = growing().answer
			}
			if strings.HasSuffix(file, "region.txt") {
				f.answer = (&regionStory{}).answer
			}
			if strings.HasSuffix(file, "read_only.txt") {
				f.answer = (&readOnlyStory{}).answer
			}
			dir := t.TempDir()
			var got strings.Builder
			for line := range strings.SplitSeq(string(want), "\n") {
				switch {
				case strings.HasPrefix(line, "$ rondo"):
					got.WriteString(line + "\n" + play(t, f, dir, line))
				case strings.HasPrefix(line, "## "):
					got.WriteString(line + "\n")
				}
			}
			if *rewrite {
				require.NoError(t, os.WriteFile(file, []byte(got.String()), 0o644))
				return
			}
			if got.String() != string(want) {
				t.Errorf("got:\n%s\nwant:\n%s", got.String(), want)
			}
		})
	}
}

// play runs one command line and returns what it printed.
func play(t *testing.T, f *fake, dir, line string) string {
	t.Helper()
	line, stdin, _ := strings.Cut(line, " <<< ")
	args := split(strings.ReplaceAll(strings.TrimPrefix(line, "$ rondo"), "DIR", dir))
	stdout, stderr, code := rondo(t, f, unquote(stdin), args...)
	var out strings.Builder
	out.WriteString(stdout)
	if stdout != "" && !strings.HasSuffix(stdout, "\n") {
		out.WriteString("\n")
	}
	for l := range strings.Lines(stderr) {
		out.WriteString("! " + l)
	}
	if code != 0 {
		out.WriteString("exit " + strconv.Itoa(code) + "\n")
	}
	scheme, _, _ := strings.Cut(f.url, "://")
	text := strings.ReplaceAll(out.String(), f.url, scheme+"://node")
	return timing.ReplaceAllString(strings.ReplaceAll(text, dir, "DIR"), "in T, R/s")
}

// rondo runs one command against a fake.
func rondo(t *testing.T, f *fake, stdin string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs bytes.Buffer
	s := &shell.Session{
		Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs, PollInterval: time.Millisecond,
		Env: f.env,
	}
	code = s.Run(context.Background(), newRootCommand(s), args)
	return out.String(), errs.String(), code
}

// env is an environment that names the fake.
func (f *fake) env(name string) (string, bool) {
	return map[string]string{"RONDO_NODE": f.url}[name], name == "RONDO_NODE"
}

// split cuts a command line at spaces outside single quotes.
func split(line string) []string {
	var args []string
	var arg strings.Builder
	quoted, any := false, false
	for _, c := range line {
		switch {
		case c == '\'':
			quoted, any = !quoted, true
		case c == ' ' && !quoted:
			if any {
				args = append(args, arg.String())
				arg.Reset()
			}
			any = false
		default:
			arg.WriteRune(c)
			any = true
		}
	}
	if any {
		args = append(args, arg.String())
	}
	return args
}

func unquote(s string) string {
	return strings.ReplaceAll(strings.Trim(s, "'"), `\n`, "\n")
}

// fixtures are the operator pages of a cluster with one node down.
func fixtures() map[string]string {
	return map[string]string{
		"/livez":  "ok\n",
		"/readyz": "ok\n",
		"/v1/cluster": `{"cluster":"shop","ring":1,"members":[
 {"name":"n1","id":"a1","http":"10.0.0.1:7070","zone":"a","weight":1,"state":"member","health":"alive","partitions":4,"version":"0.1.0"},
 {"name":"n2","id":"a2","http":"10.0.0.2:7070","zone":"b","weight":1,"state":"member","health":"dead","partitions":4,"version":"0.1.0"},
 {"name":"n3","id":"a3","http":"10.0.0.3:7070","zone":"c","weight":1,"state":"member","health":"alive","partitions":4,"version":"0.1.0"}],
 "hints_pending":0,"divergent_partitions":0}`,
		"/v1/cluster/ring": `{"ring":1,"hash":"9f8e","partitions":[{"id":0,"owners":["n1","n2","n3"]},` +
			`{"id":1,"owners":["n2","n3","n1"]},{"id":2,"owners":["n3","n1","n2"]},{"id":3,"owners":["n1",` +
			`"n3","n2"]}]}`,
		"/v1/cluster/health": `{"status":"degraded","message":"Degraded: n2 is down; quorum reads and writes continue; one more failure may stop quorum reads and writes for all keys. Start or reconnect n2; to replace a node that has lost its data, start an empty node with the same name.",
 "warnings":[],"up":2,"members":3,"down":["n2"],"impairments":[],"next_failure_share":1,"next_failure_node":"n1"}`,
		"/v1/cluster/read-only": `{"reason":""}`,
		"/v1/history":           `{"step_s":1,"points":[{"at":"2026-11-21T10:00:00Z","nodes":2,"reads":812}],"nodes":[]}`,
		"/v1/node": `{"name":"n1","id":"a1","ready":true,"reason":"","uptime_s":90,"keys":12,"incarnation":"00000000000000a1",
 "hints":[{"target":"n2","id":"a2","count":1234,"bytes":56789,"oldest_s":191.5,"delivered":7,"rate":0,"error":"it is not alive","divergent_partitions":2}],
 "repair":{"max_sync_age_s":12.4,"never_in_sync":2,"recovering":1,"exchanges":9,"failed":1,"objects_sent":3,"objects_received":4,"bytes":900,"scrubbed_objects":24,"damaged_objects":1,"corrected_leaves":0,"scrub_age_s":null},
 "disk":{"free_bytes":104857600,"total_bytes":8589934592,"reserve_bytes":268435456,"full":true},
 "tombstones":{"waiting":3,"oldest_s":86400.5,"blocked_by":"n2 is not alive"},
 "merkle":[{"partition":0,"n":3,"root":"00000000000000ff","sync_age_s":12.4,"peers":[{"node":"n2","sync_age_s":12.4,"error":"it is not alive"},{"node":"n3","sync_age_s":3.25,"error":""}],"synced":true},
  {"partition":3,"n":3,"root":"0000000000000001","sync_age_s":null,"peers":[{"node":"n2","sync_age_s":null,"error":"it is not alive"},{"node":"n3","sync_age_s":0.5,"error":""}],"synced":false}]}`,
		"/v1/watch/carts": `{"reset":true,"reason":"changes_not_kept","resume_token":"1"}
{"key":"bob","context":"c9","values":[{"value":"tea\nmilk","content_type":"text/plain; charset=utf-8","modified":"2026-11-21T10:00:00Z","version":"v9"}]}
{"key":"bob","context":"c10","values":[]}
{"resume_token":"2","more":true}
`,
		"/v1/hints": `{"paused":false,"known":true,"targets":[{"target":"n2","id":"a2","count":1234,"bytes":56789,"oldest_s":191.5,"delivered":7,"rate":0,"error":"it is not alive","divergent_partitions":2},
 {"target":"n3","id":"a3","count":0,"bytes":0,"oldest_s":0,"delivered":2000,"rate":812.5,"error":"","divergent_partitions":0}]}`,
		"POST /v1/hints": `{"paused":true,"known":false,"targets":[]}`,
		"/v1/tombstones": `{"waiting":3,"oldest_s":86400.5,"blocked_by":"n2 is not alive","collected":11,"refused":1,
 "partitions":[{"partition":0,"n":3,"waiting":2,"oldest_s":86400.5,"watermark_s":3605,"blocked_by":"n2 is not alive"},{"partition":3,"n":1,"waiting":1,"oldest_s":5,"watermark_s":null,"blocked_by":""}]}`,
		"POST /v1/repair": `{"peer":"n2","partitions":0,"total":8,"different":0,"objects_sent":0,"objects_received":0,"objects_read":0,"bytes":0,"seconds":0.001,"error":"it is not alive"}
{"peer":"n3","partitions":4,"total":8,"different":1,"objects_sent":2,"objects_received":1500,"objects_read":5,"bytes":123456,"seconds":1.5}
{"partitions":4,"total":8,"different":1,"objects_sent":2,"objects_received":1500,"objects_read":5,"bytes":123456,"seconds":1.5,"done":true}
`,
		"POST /v1/repair?partition=3": `{"partitions":2,"total":2,"different":0,"objects_sent":0,"objects_received":0,"objects_read":0,"bytes":812,"seconds":0.012,"done":true,"ok":true}
`,
		"/v1/explain/carts/stood-in": `{"partition":2,"token":"8f3a","preference":["n3","n1","n2","n4"],"replicas":[
 {"node":"n3","role":"owner","found":true,"values":[{"value":1,"content_type":"application/json","modified":"2026-11-21T10:00:00Z","expires":"2226-11-22T10:00:00Z","version":"v9"}],"tombstones":0,"digest":"77aa","hint":false,"ms":0.31},
 {"node":"n1","role":"owner","found":true,"values":[{"value":1,"content_type":"application/json","modified":"2026-11-21T10:00:00Z","expires":"2001-11-22T10:00:00Z","version":"v9"}],"tombstones":0,"digest":"77aa","hint":false,"ms":0.2},
 {"node":"n4","role":"fallback","found":true,"values":[{"value":1,"content_type":"application/json","modified":"2026-11-21T10:00:00Z","version":"v9"}],"tombstones":0,"digest":"77ab","hint":true,"ms":0.2},
 {"node":"n5","role":"fallback","found":false,"values":[],"tombstones":0,"digest":"0000","hint":false,"ms":0.2}]}`,
		"/v1/explain/carts/alice": `{"bucket":"carts","key":"alice","partition":2,"token":"8f3a","preference":["n3","n1","n2"],"replicas":[
 {"node":"n3","role":"owner","found":true,"values":[{"value":{"items":3},"content_type":"application/json","modified":"2026-11-21T10:00:00Z","version":"v9"}],"tombstones":0,"digest":"77aa","ms":0.31},
 {"node":"n1","role":"owner","found":true,"values":[{"value":{"items":2},"content_type":"application/json","modified":"2026-11-21T09:00:00Z","version":"v8"}],"tombstones":1,"digest":"12bc","ms":0.2},
 {"node":"n2","role":"owner","found":false,"values":[],"tombstones":0,"digest":"","ms":0,"error":"unreachable: connection refused"}]}`,
		"/v1/explain/carts/nobody": `{"partition":1,"token":"01","preference":["n1","n2"],` +
			`"replicas":[{"node":"n1","role":"owner","found":false,"values":null,"tombstones":0,` +
			`"digest":"0","ms":0.3},{"node":"n2","role":"owner","found":false,"values":[],"tombstones":0,` +
			`"digest":"0","ms":0.4}]}`,
	}
}
