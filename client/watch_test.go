package client

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/mempipe"
)

// say formats one result of a watch loop.
func say(o *api.Object, err error) string {
	switch {
	case err != nil:
		return "error"
	case len(o.Values) == 0:
		return string(o.Key) + " is gone"
	}
	return fmt.Sprintf("%s=%s", o.Key, o.Values[0].Data)
}

// A watcher reconnects automatically, and yields only changes from its last known state.
func TestWatchResumes(t *testing.T) {
	entry := func(key, context, value string) string {
		if value != "" {
			value = `{"value":` + value + `,"content_type":"application/json"}`
		}
		return fmt.Sprintf(`{"key":%q,"context":%q,"values":[%s]}`, key, context, value)
	}
	type answer struct {
		since  string // the position that the request must contain
		status int
		lines  []string // of the stream
		keys   []string // the keys that a listing returns afterwards
	}
	answers := []answer{
		{
			lines: []string{
				`{"reset":true,"resume_token":"1"}`, entry("b", "b2", "2"), entry("b", "b2", "2"),
				entry("never", "n", ""), `{"resume_token":"2"}`, entry("c", "c1", "3"),
			},
			keys: []string{entry("a", "a1", "1"), entry("b", "b1", "1")},
		},
		{since: "2", lines: []string{entry("c", "c1", "3"), entry("a", "a1", ""), `{"resume_token":"3"}`}},
		{since: "3", status: 503},
		{
			since: "3", lines: []string{`{"reset":true,"resume_token":"9"}`, entry("d", "d1", "4")},
			keys: []string{entry("b", "b3", "5")},
		},
		{since: "9", status: 403},
	}
	want := []string{
		"a=1", "b=1", "b=2", "c=3", "a is gone", "error", "b=5", "c is gone", "d=4", "error",
	}
	asked := -1
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("prefix") != "p" {
			t.Errorf("got the query %s, want the prefix p", r.URL.RawQuery)
		}
		if r.URL.Path == "/v1/kv/flags" {
			io.WriteString(w, `{"keys":[`+strings.Join(answers[asked].keys, ",")+`]}`)
			return
		}
		asked++
		a := answers[asked]
		got := r.URL.Query().Get("since")
		assert.Equal(t, "/v1/watch/flags", r.URL.Path, "request %d", asked)
		assert.Equal(t, a.since, got, "request %d", asked)
		if a.status != 0 {
			w.WriteHeader(a.status)
			return
		}
		io.WriteString(w, strings.Join(a.lines, "\n")+"\n")
	})
	var got []string
	for o, err := range c.Watch(context.Background(), "flags", "p") {
		got = append(got, say(o, err))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}

	asked = -1
	for range c.Watch(context.Background(), "flags", "p") {
		break
	}
	asked = -1
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for range c.Watch(ctx, "flags", "p") {
		cancel()
	}
	assert.Zero(t, asked, "requests after the end")
}

// One of two nodes is frozen: it accepts connections but never responds. Watch continues on the
// other node.
func TestWatchLeavesAFrozenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pipes := mempipe.NewPipes()
		server := &http.Server{Handler: http.HandlerFunc(
			func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/v1/kv/flags" {
					io.WriteString(w, `{"keys":[{"key":"a","context":"1","values":[`+
						`{"value":1,"content_type":"application/json"}]}]}`)
					return
				}
				io.WriteString(w, `{"reset":true,"resume_token":"1"}`+"\n")
			})}
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(pipes) })
		c, err := New(Config{
			Nodes: []string{"http://frozen:7070", "http://other:7070"},
			Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
				if addr == "other:7070" {
					return pipes.Dial(), nil
				}
				here, there := net.Pipe()
				go func() { _, _ = io.Copy(io.Discard, there) }()
				return here, nil
			},
		})
		require.NoError(t, err)
		began := time.Now()
		for o, err := range c.Prefer(0).Watch(context.Background(), "flags", "") {
			assert.Equal(t, "a=1", say(o, err))
			break
		}
		assert.LessOrEqual(t, time.Since(began), 2*maxHedgeDelay)
		c.Close()
		_ = server.Close()
		serving.Wait()
	})
}

func TestWatchReportsUndecodableLines(t *testing.T) {
	brokenOff := func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"resume_token":"1"}`+"\n"+`{"key":"a","val`)
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}
	healthy := respond(200, `{"key":"a","context":"1","values":[{"value":1}]}`+"\n")
	for name, test := range map[string]struct {
		first http.HandlerFunc
		want  string
	}{
		"invalid line":    {respond(200, `{"key":"a","val`+"\n"), "error"},
		"incomplete line": {brokenOff, "a=1"},
		"end of stream":   {respond(200, `{"resume_token":"1"}`+"\n"), "a=1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			for o, err := range cluster(t, test.first, healthy).Watch(t.Context(), "b", "") {
				if got := say(o, err); got != test.want {
					t.Errorf("%s: got %s, %v, want %s", name, got, err, test.want)
				}
				break
			}
		})
	}
}

// A drop invalidates the cursor of the listing that follows a reset. The caller hears of that only if
// the next listing is rejected too.
func TestWatchSurvivesDropDuringListing(t *testing.T) {
	for rejections, want := range map[int64][]string{
		1: {"a=1", "a is gone"},
		2: {"a=1", "error", "a is gone"},
	} {
		var streams, rejected atomic.Int64
		c := serve(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path == "/v1/watch/b":
				streams.Add(1)
				io.WriteString(w, `{"reset":true,"resume_token":"1"}`+"\n")
			case rejected.Load() == rejections:
				io.WriteString(w, `{"keys":[]}`)
			case r.URL.Query().Has("cursor"):
				rejected.Add(1)
				w.WriteHeader(http.StatusBadRequest)
				io.WriteString(w, `{"code":"invalid_argument"}`)
			default:
				io.WriteString(w, `{"keys":[{"key":"a","context":"1","values":[{"value":1,"content_type":"application/json"}]}],"cursor":"c"}`)
			}
		})
		var got []string
		for o, err := range c.Watch(t.Context(), "b", "") {
			got = append(got, say(o, err))
			if err != nil {
				assert.True(t, IsTemporary(err), "IsTemporary(%v)", err)
			}
			if len(got) == len(want) {
				break
			}
		}
		assert.Equal(t, want, got, "changes after %d rejected listings", rejections)
		// An old stream may still hold changes of the dropped bucket.
		assert.Equal(t, rejections+1, streams.Load(), "streams after %d rejected listings", rejections)
	}
}
