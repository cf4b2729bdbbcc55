package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// fakeOf returns a node that answers all requests with a function.
func fakeOf(t *testing.T, handler http.HandlerFunc) *fake {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return &fake{url: server.URL}
}

func TestHistoryTimeline(t *testing.T) {
	pages := map[string]string{
		"/v1/kv/b/k": `{"cursor":"x","versions":[{"modified":"2027-01-05T10:00:03Z","deleted":true,"values":[{"value":2,"content_type":"application/json"}]}]}`,
		"/v1/kv/b/kx": `{"versions":[{"modified":"2027-01-05T10:00:02Z","expired":true,"values":[]},
			{"modified":"2027-01-05T10:00:01.000000001Z","values":[{"value":"\u001b[2J","content_type":"text/plain"}]}]}`,
		"/v1/kv/b/unused": `{"versions":[]}`,
	}
	f := fakeOf(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, pages[r.URL.Path+r.URL.Query().Get("cursor")])
	})
	stdout, stderr, _ := rondo(t, f, "", "history", "b/k")
	assert.Equal(t, `MODIFIED                        CHANGE   VALUE
2027-01-05T10:00:03.000000000Z  deleted  -
                                sibling  2
2027-01-05T10:00:02.000000000Z  expired  -
2027-01-05T10:00:01.000000001Z  written  "\x1b[2J"
`, stdout, stderr)

	stdout, stderr, _ = rondo(t, f, "", split("history b k --limit 1 -o json")...)
	assert.JSONEq(t, pages["/v1/kv/b/k"], stdout)
	assert.Contains(t, stderr, "higher --limit")
	_, _, code := rondo(t, f, "", "history", "b", "unused")
	assert.Equal(t, shell.ExitNotFound, code)
}

func TestDurationsCountBackFromTheClusterTime(t *testing.T) {
	now := time.Date(2020, 1, 5, 10, 0, 0, 0, time.UTC)
	queries := make(chan url.Values, 1)
	f := fakeOf(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", now.Format(http.TimeFormat))
		if r.URL.Path != "/livez" {
			queries <- r.URL.Query()
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	for command, parameter := range map[string]string{
		"get b k --at 2h":                              "at",
		"get b k l --at 2h":                            "at",
		"list b --at 2h":                               "at",
		"list b --count --at 2h":                       "at",
		"export b --at 2h":                             "at",
		"list b --changed-since 2h":                    "changed_since",
		"list b --count --changed-since 2h":            "changed_since",
		"list b --changed-since 3h --changed-until 2h": "changed_until",
	} {
		_, stderr, _ := rondo(t, f, "", split(command)...)
		require.Len(t, queries, 1, "%s: %s", command, stderr)
		at, err := time.Parse(time.RFC3339, (<-queries).Get(parameter))
		require.NoError(t, err, command)
		assert.WithinDuration(t, now.Add(-2*time.Hour), at, time.Minute, command)
	}
	for _, command := range []string{
		"get b k --at soon", "get b k --at 0001-01-01T00:00:00Z", "get b k --at 2h --context-file f",
		"delete b k --erase --w 1",
	} {
		_, _, code := rondo(t, f, "", split(command)...)
		assert.Equal(t, shell.ExitUsage, code, command)
		require.Empty(t, queries, command)
	}
}

func TestLosingHistoryNeedsConfirmation(t *testing.T) {
	changes := make(chan string, 2)
	f := fakeOf(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			body, _ := io.ReadAll(r.Body)
			changes <- string(body) + r.URL.Query().Get("erase")
		}
		io.WriteString(w, `{"keep_history":"48h","buckets":{"b":{}}}`)
	})
	for command, want := range map[string][]string{
		"buckets set b --keep-history 2d":   {`{"keep_history":"2d"}`},
		"buckets set b --keep-history 1d":   nil,
		"buckets set b --keep-history 0":    nil,
		"buckets set b --keep-history 0 -y": {`{"keep_history":"0"}`},
		"buckets reset b":                   nil,
		"buckets reset b --yes":             {`{"keep_history":"0s"}`, `{}`},
		"delete b k l --erase":              {"true", "true"},
	} {
		_, stderr, code := rondo(t, f, "", split(command)...)
		var sent []string
		for len(changes) > 0 {
			sent = append(sent, <-changes)
		}
		assert.Equal(t, want, sent, "%s: %s", command, stderr)
		assert.Equal(t, want != nil, code == shell.ExitOK, "%s: %s", command, stderr)
	}
	stdout, _, _ := rondo(t, f, "", "buckets", "get", "b")
	assert.Regexp(t, `KEEP HISTORY\n.* 48h\n`, stdout)
}

func TestHistoryOfEmptiedBucket(t *testing.T) {
	t.Parallel()
	_, run := realCluster(t)
	run(shell.ExitOK, "", "buckets", "set", "b", "--keep-history", "1h")
	run(shell.ExitOK, "", "put", "b", "a/1", "1")
	run(shell.ExitOK, "", "put", "b", "c d", "1")
	since := time.Now().Format(time.RFC3339Nano)
	run(shell.ExitOK, "", "delete", "b", "a/1", "c d")

	run(shell.ExitOK, `{"count":2}`, "list", "b", "--changed-since", since, "--count", "-o", "json")
	run(shell.ExitOK, "", "list", "b", "--changed-since", since, "--prefix", "other")
	run(shell.ExitOK, "", "list", "b", "--at", since, "--prefix", "other")
	run(shell.ExitOK, "exported 0 keys", "export", "b", "--at", since, "--prefix", "other")
	run(shell.ExitNotFound, "rondo history shows", "get", "b", "other", "--at", since)

	// The command that undoes an undo is as narrow as that was.
	run(shell.ExitOK, "Z --prefix a/\n", "undo", "b", "--since", since, "--prefix", "a/")
	run(shell.ExitOK, "Z --key 'c d'\n", "undo", "b", "--since", since, "--key", "c d")

	run(shell.ExitNotFound, "there is no bucket bb", "delete", "bb", "a/1", "--erase")
	run(shell.ExitOK, "erased", "delete", "b", "a/1", "--erase")
	run(shell.ExitNotFound, "it was erased", "history", "b", "a/1")
}

func TestAdviceAfterFailedUndoAndErase(t *testing.T) {
	f := fakeOf(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/buckets":
			io.WriteString(w, `{"histories":{"b":{"since":"2027-01-05T10:00:00Z","until":"2027-01-05T11:00:00Z"}}}`)
		case r.Method == http.MethodDelete:
			w.WriteHeader(http.StatusGatewayTimeout)
			io.WriteString(w, `{"status":504,"code":"quorum_timeout","outcome":"unknown"}`)
		default:
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, `{"status":403,"code":"permission_denied"}`)
		}
	})
	_, stderr, _ := rondo(t, f, "", split("undo b --since 10m")...)
	assert.Contains(t, stderr, "use --prefix or --key")
	_, stderr, _ = rondo(t, f, "", split("delete b k --erase")...)
	assert.Contains(t, stderr, "repeat the command")
}
