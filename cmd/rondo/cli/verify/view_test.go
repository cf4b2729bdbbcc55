package verify

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
)

// TestVerifyMeanings: each rule of package check is explained.
func TestVerifyMeanings(t *testing.T) {
	source, err := os.ReadFile("../../lab/check/check.go")
	require.NoError(t, err)
	found := regexp.MustCompile(`\bRule\s+= "([a-z ]+)"`).FindAllSubmatch(source, -1)
	if len(found) < 12 {
		t.Fatalf("got %d rules, want all", len(found))
	}
	explained := map[check.Rule]bool{}
	for _, r := range rules {
		explained[r.rule] = r.meaning != ""
	}
	for _, m := range found {
		if rule := check.Rule(m[1]); !explained[rule] {
			t.Errorf("%q is not explained", rule)
		}
	}
	if len(rules) != len(found) {
		t.Errorf("got %d rules explained, want %d", len(rules), len(found))
	}
}

// Members that are down are included if the others are reachable at their advertised addresses.
func TestVerifyFindsNodes(t *testing.T) {
	for _, test := range []struct {
		name, cluster, want, why string
	}{
		{"one is down", `{"members":[{"name":"n1","http":"SELF"},{"name":"n2","http":"127.0.0.1:1"}]}`, "n1 n2", "found through"},
		{"addresses of another network", `{"members":[{"name":"n1","http":"127.0.0.1:1"},{"name":"n2","http":"127.0.0.1:1"}]}`, "n1", "n2 cannot be reached from here"},
		{"another node is there", `{"members":[{"name":"n1","http":"SELF"},{"name":"n2","http":"SELF"}]}`, "n1", "n2 cannot be reached from here"},
	} {
		t.Run(test.name, func(t *testing.T) {
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter,
				r *http.Request,
			) {
				if r.URL.Path == "/v1/node" {
					io.WriteString(w, `{"name":"n1"}`)
					return
				}
				io.WriteString(w, strings.ReplaceAll(test.cluster, "SELF", r.Host))
			}))
			defer node.Close()
			s := &shell.Session{
				Nodes: []string{node.URL}, Env: func(string) (string, bool) { return "", false },
			}
			got, why, err := findNodes(t.Context(), s)
			var names []string
			for _, n := range got {
				names = append(names, n.Name)
			}
			require.NoError(t, err, test.why)
			assert.Equal(t, test.want, strings.Join(names, " "), test.why)
			assert.Contains(t, why, test.why)
		})
	}
}

// On a terminal, three reports give one block that is redrawn in place, with the events above it.
func TestVerifyView(t *testing.T) {
	var out bytes.Buffer
	v := NewProgressView(&out, 2*time.Minute)
	v.live = shell.NewLiveText(&out, true, 0)
	p := verify.Progress{
		Phase: verify.PhaseLoad, Elapsed: 63 * time.Second, Interval: time.Second, OK: 1000,
		P99: 4 * time.Millisecond,
		Nodes: []verify.NodeState{
			{Name: "n1", Known: true, Ready: true, Responding: true},
			{Name: "n2", Known: true, For: 3200 * time.Millisecond},
			{Name: "n3", Known: true, Responding: true, For: time.Second},
		},
	}
	v.Show(p)
	p.OK, p.Failed, p.P99, p.Events = 500, 500, 32*time.Millisecond, []verify.Event{
		{At: 64 * time.Second, Text: "n2 stopped answering"},
	}
	v.Show(p)
	p.OK, p.Failed, p.P99, p.Events = 0, 0, 0, nil
	v.Show(p)
	v.Clear()
	frames := strings.Split(out.String(), "\x1b[5A\x1b[J")
	require.Len(t, frames, 4)
	require.Empty(t, frames[3])
	want := `  1m4s  n2 stopped answering

  1m3s  of 2m0s: 500/s, 50 % succeeded, p99 32ms   n1 ●  n2 ○ no response, 3.2s  n3 ◐ not ready, 1s
        succeeded  █▄
        per second █▄
        p99        ▁█
`
	if frames[1] != want {
		t.Errorf("got:\n%s\nwant:\n%s", frames[1], want)
	}
	assert.Contains(t, frames[2], "succeeded  █▄ \n")
}

// Without a terminal, events are printed immediately, and progress about every five seconds.
func TestVerifyLines(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		var out bytes.Buffer
		v := NewProgressView(&out, time.Minute)
		p := verify.Progress{
			Phase: verify.PhaseLoad, Elapsed: 5 * time.Second, Interval: time.Second, OK: 99,
			Unknown: 1,
			P99:     time.Millisecond,
		}
		v.Show(p)
		time.Sleep(shell.ProgressLineInterval)
		p.Events = []verify.Event{{At: time.Second, Text: "n1 is back after 0.4 s"}}
		v.Show(p)
		v.Clear()
		if got, want := out.String(),
			"    1s  n1 is back after 0.4 s\n    5s  of 1m0s: 99/s, 99 % succeeded, p99 1ms   \n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
