package cli

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// The health summary is shown even if the request for the node's own status fails.
func TestStatusWithoutNode(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	delete(f.pages, "/v1/node")
	stdout, _, code := rondo(t, f, "", "status")
	assert.Equal(t, 1, code, stdout)
	assert.Regexp(t, "^Degraded: n2 is down", stdout)
	assert.Contains(t, stdout, "No response from "+f.url)
}

// --watch prints each change once, and its exit code reflects the last status.
func TestStatusWatch(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	ctx, cancel := context.WithCancel(t.Context())
	looks := 0
	f.answer = func(r *http.Request, _ string) (int, string) {
		if r.URL.Path != "/v1/cluster/health" {
			return 0, ""
		}
		looks++
		if looks == 7 {
			cancel()
		}
		if looks < 4 {
			return 200, `{"status":"healthy","message":"Healthy: 3 of 3 nodes up."}`
		}
		return 0, ""
	}
	var out, errs bytes.Buffer
	s := &shell.Session{
		Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errs, PollInterval: time.Millisecond,
		Env: f.env,
	}
	code := s.Run(ctx, newRootCommand(s), []string{"status", "--watch"})
	lines := strings.Split(out.String(), "\n")
	assert.Equal(t, 1, code, errs.String())
	require.Len(t, lines, 3)
	assert.Regexp(t, "^Healthy: ", lines[0])
	assert.Regexp(t, "^Degraded: n2 is down", lines[1])
}

// A slow node gets a line of its own, and a full disk makes the cluster degraded.
func TestStatusOfSlowAndFullNodes(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	f.pages["/v1/cluster"] = strings.ReplaceAll(f.pages["/v1/cluster"], "dead", "alive")
	f.pages["/v1/cluster/health"] = `{"status":"degraded","message":"Degraded: the disk of n1 is full; enlarge it.","slow":["n2"]}`
	stdout, _, code := rondo(t, f, "", "status")
	assert.Equal(t, 1, code, stdout)
	assert.Regexp(t, "^Degraded: the disk of n1 is full;", stdout)
	assert.Contains(t, stdout, "\nn2 is slower than the other nodes.\n")
}

func TestStatusShowsWarnings(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	f.pages["/v1/cluster"] = strings.ReplaceAll(f.pages["/v1/cluster"], "dead", "alive")
	f.pages["/v1/cluster/health"] = `{"status":"healthy","message":"Healthy: 3 of 3 nodes up.","warnings":[{"message":"First."},{"message":"Second."}]}`
	stdout, _, code := rondo(t, f, "", "status")
	assert.Equal(t, shell.ExitOK, code, stdout)
	assert.Regexp(t, `^Healthy: .*\nWarning: First\.\nWarning: Second\.\n`, stdout)
}

// The status shows the age of the last backup, if there is one.
func TestStatusAfterBackup(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	never := f.pages["/v1/cluster"]
	for hours, want := range map[float64]string{
		-1: "0 minutes", 0.51: "30 minutes", 1.9: "1 hour", 26.5: "26 hours", 80: "3 days",
	} {
		then := time.Now().Add(-time.Duration(hours * float64(time.Hour)))
		f.pages["/v1/cluster"] = strings.Replace(never, "{", `{"last_backup":"`+then.Format(time.RFC3339)+`",`, 1)
		stdout, _, _ := rondo(t, f, "", "status")
		if !strings.Contains(stdout, "\nThe last backup is "+want+" old.\n") {
			t.Errorf("want %s:\n%s", want, stdout)
		}
	}
	f.pages["/v1/cluster"] = never
	stdout, _, _ := rondo(t, f, "", "status")
	assert.NotContains(t, stdout, "backup")
}

// Events are asked for only where they are shown: on a terminal.
func TestStatusWatchFetchesEventsOnlyForTerminals(t *testing.T) {
	for _, test := range []struct {
		args     string
		terminal bool
		want     bool
	}{
		{"status --watch", true, true},
		{"status --watch", false, false},
		{"status --watch -o json", true, false},
	} {
		f := newFake(t)
		f.pages = fixtures()
		f.pages["/v1/events"] = `{"events":[{"text":"n2 is back.","severity":"resolved"}]}`
		ctx, cancel := context.WithCancel(t.Context())
		looks := 0
		var asked atomic.Bool // the fake may still be serving when the command has ended
		f.answer = func(r *http.Request, _ string) (int, string) {
			if r.URL.Path == "/v1/events" {
				asked.Store(true)
			}
			if r.URL.Path == "/v1/cluster" {
				looks++
				if looks == 3 {
					cancel()
				}
			}
			return 0, ""
		}
		var out, errs bytes.Buffer
		s := &shell.Session{
			Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errs, PollInterval: time.Millisecond,
			Env: f.env, TerminalOverride: func(any) bool { return test.terminal },
		}
		s.Run(ctx, newRootCommand(s), strings.Fields(test.args))
		what := fmt.Sprintf("%s, terminal %v:\n%s%s", test.args, test.terminal, out.String(), errs.String())
		shown := strings.Contains(out.String(), "+ n2 is back.")
		assert.Equal(t, test.want, asked.Load(), "whether it requests events: %s", what)
		assert.Equal(t, test.want, shown, "whether it shows events: %s", what)
		assert.NotEmpty(t, out.String(), what)
	}
}

func TestStatusShowsRegions(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	f.pages["/v1/cluster"] = `{"cluster":"shop","ring":4,"members":[
 {"name":"n1","region":"eu","state":"member","health":"alive"},
 {"name":"n2","region":"us","state":"member","health":"dead"},
 {"name":"n3","region":"ap","state":"member","health":"alive"}],"regions":[
 {"name":"eu","role":"primary","members":1,"alive":1,"lag_s":0},
 {"name":"ap","role":"replica","members":1,"alive":1,"lag_s":null},
 {"name":"us","role":"replica","members":1,"alive":0,"lag_s":92.4}]}`
	stdout, _, code := rondo(t, f, "", "status")
	assert.Equal(t, 1, code, stdout)
	words := strings.Join(strings.Fields(stdout), " ")
	for _, want := range []string{
		"REGION ROLE NODES UP LAG eu primary 1 of 1 0s ap replica 1 of 1 unknown us replica 0 of 1 1m32s",
		"NODE STATE HEALTH REGION ZONE",
		"n2 member dead us",
	} {
		assert.Contains(t, words, want)
	}
}

func TestReplicaCountIsComparedWithEachRegion(t *testing.T) {
	f := newFake(t)
	f.pages = fixtures()
	f.pages["/v1/cluster"] = `{"regions":[{"name":"eu","members":3},{"name":"us","members":1}]}`
	_, stderr, code := rondo(t, f, "", "buckets", "set", "carts", "--n", "2")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Contains(t, stderr, "region us has 1 member")
	assert.NotContains(t, stderr, "region eu")
}

func TestStatusMentionsReadOnlyModeOnce(t *testing.T) {
	status := &clusterStatus{ClusterHealth: api.ClusterHealth{Message: "Healthy."}, ReadOnly: "migration"}
	warnings := []api.Warning{{Code: api.WarningReadOnly, Message: "The cluster is read-only: migration."}}
	assert.Equal(t, "Healthy.\nThe cluster is read-only: migration.\n", status.summaryText(warnings))
}
