package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
)

// linkStory is a cluster that follows another one once it is told to. Each look at the link finds
// it further.
type linkStory struct {
	link  api.Link
	looks int
	sent  string // the body of the last PUT /v1/link
}

func (y *linkStory) answer(r *http.Request, body string) (int, string) {
	switch r.Method + " " + r.URL.Path {
	case "GET /v1/link":
		if y.link.Name != "" {
			y.step()
		}
	case "PUT /v1/link":
		var to api.LinkRequest
		if err := json.Unmarshal([]byte(body), &to); err != nil {
			return 400, `{"code":"invalid_argument","detail":"no JSON"}`
		}
		if to.Name == "self" {
			return 400, `{"code":"invalid_argument","detail":"https://us1:7070 is this cluster ` +
				`itself","outcome":"not_applied"}`
		}
		if y.link.Name != "" && y.link.Name != to.Name {
			return 409, `{"code":"conflict","detail":"this cluster follows ` + y.link.Name +
				` already: end that first","outcome":"not_applied"}`
		}
		y.sent, y.looks = body, 0
		y.link = api.Link{
			Name: to.Name, Nodes: to.Nodes, User: to.User, State: api.LinkCopying, Node: "n1",
			ReadOnly: "this cluster follows " + to.Name + ": write there, at " +
				strings.Join(to.Nodes, " or "),
		}
	case "DELETE /v1/link":
		y.link = api.Link{}
	case "PUT /v1/cluster/read-only":
		var to struct{ Why string }
		if err := json.Unmarshal([]byte(body), &to); err != nil {
			return 400, `{"code":"invalid_argument","detail":"no JSON"}`
		}
		if y.link.ReadOnly = to.Why; to.Why != "" {
			return 200, `{"read_only":"` + to.Why + `","unreached":["n3"]}`
		}
	default:
		return 0, ""
	}
	b, err := json.Marshal(y.link)
	if err != nil {
		return 500, err.Error()
	}
	return 200, string(b)
}

// step goes from a copy that is not whole to one that was cut off, and on to one that is up to date
// but for a moment.
func (y *linkStory) step() {
	y.looks++
	l, age := &y.link, 0.0
	switch l.Error = ""; y.looks {
	case 1:
		l.Share, l.Copied, l.Waiting = 0.499, 1234, 56
		return
	case 2:
		l.Share, l.Error = 1, "copy bucket a: no answer"
		return
	case 3:
		age = 0.31
	case 4:
		age, l.Error = 200, "listen: connect to http://eu1:7070: connection refused"
	default:
		age = 0.0001
	}
	l.State, l.Age, l.Waiting = api.LinkFollowing, &age, 0
}

// sums answers GET /v1/sums about the keys of a fake.
func (f *fake) sums(r *http.Request, cluster string) string {
	part := r.URL.Query().Get("range")
	out := api.Sums{Cluster: cluster, Range: part}
	if len(part) < 4 {
		out.Parts = make([]string, 256)
	}
	for bucket, keys := range f.keys {
		for key, o := range keys {
			rest, within := strings.CutPrefix(fmt.Sprintf("%x", sha256.Sum256([]byte(key))), part)
			if !within || len(o.versions) == 0 {
				continue
			}
			sum := fmt.Sprintf("%x", sha256.Sum256(o.versions[0].data))[:16]
			if key == "torn" {
				sum = api.Unsettled
			}
			if out.Parts == nil {
				out.Keys = append(out.Keys, api.KeySum{Bucket: bucket, Key: api.Key(key), Sum: sum})
				continue
			}
			var i int
			fmt.Sscanf(rest[:2], "%x", &i)
			out.Parts[i] = sum // one key in each part is enough here
		}
	}
	b, _ := json.Marshal(out)
	return string(b)
}

// The command compares two clusters by their sums, and reads only what may differ.
func TestDiff(t *testing.T) {
	t.Parallel()
	here, there := newFake(t), newFake(t)
	read := map[string]bool{}
	for cluster, f := range map[string]*fake{"c1": here, "c2": there} {
		f.answer = func(r *http.Request, _ string) (int, string) {
			if r.URL.Path == "/v1/sums" {
				return 200, f.sums(r, cluster)
			}
			if r.Method == "GET" && strings.HasPrefix(r.URL.Path, "/v1/kv/") && f == there {
				read[r.URL.Path] = true
			}
			return 0, ""
		}
		for _, key := range []string{"same", "torn", "other"} {
			rondo(t, f, "", "put", "a", key, "1")
		}
	}
	diff := func(want string, code int, args ...string) {
		t.Helper()
		out, errs, got := rondo(t, here, "", append([]string{"diff"}, args...)...)
		if !strings.Contains(out+errs, want) || got != code {
			t.Errorf("%s: got exit %d and %s%s, want %d and %s", args, got, out, errs, code, want)
		}
	}
	diff("equal\n", 0, there.url)
	diff(`{"equal":true,"count":0,"all":true,"keys":[]}`, 0, there.url, "-o", "json")
	if len(read) != 1 || !read["/v1/kv/a/torn"] {
		t.Errorf("it has read %v", read)
	}
	rondo(t, here, "", "put", "a", "other", "2")
	rondo(t, here, "", "put", "a", "new", "1")
	rondo(t, there, "", "put", "b", "old", "1")
	diff("BUCKET  KEY    DIFFERENCE\n"+
		"a       new    only in this cluster\n"+
		"a       other  other value\n"+
		"b       old    only in the other cluster\n\n3 keys differ.\n", 1, there.url)
	diff("3 keys differ; these are 1 of them.\n", 1, there.url, "--limit", "1")
	diff("belong to the same cluster", 2, here.url)
	diff("--limit 0: must be more than 0", 2, there.url, "--limit", "0")
	diff("--other-user", 2, there.url, "--other-password-file", "x")
	diff("connection refused", 4, "http://127.0.0.1:1")
}

// A cluster takes over only once it has everything that was acknowledged before the command, or if
// it is told that the other one is gone.
func TestPromoteWaits(t *testing.T) {
	f := newFake(t)
	age, ended := 100.0, 0
	f.answer = func(r *http.Request, _ string) (int, string) {
		switch r.Method + " " + r.URL.Path {
		case "GET /v1/link":
			b, err := json.Marshal(api.Link{Name: "eu", State: api.LinkFollowing, Age: &age})
			if err != nil {
				t.Error(err)
			}
			return 200, string(b)
		case "DELETE /v1/link":
			ended++
			return 200, `{}`
		}
		return 0, ""
	}
	for _, c := range []struct {
		age   float64
		args  string
		code  int
		ended int
		says  string
	}{
		{100, "link promote --timeout 50ms", 4, 0, "this cluster follows it as before"},
		{0.04, "link promote", 0, 1, "has everything that eu had acknowledged"},
		{100, "link promote --now", 0, 2, "in the last 1m40s may be missing"},
		{100, "link remove", 0, 3, "in the last 1m40s may be missing"},
	} {
		f.mu.Lock() // the fake may still answer a request that was given up
		age = c.age
		f.mu.Unlock()
		began := time.Now()
		out, errs, code := rondo(t, f, "", strings.Fields(c.args)...)
		f.mu.Lock()
		ends := ended
		f.mu.Unlock()
		if code != c.code || ends != c.ended || !strings.Contains(out+errs, c.says) {
			t.Errorf("%s: got exit %d, %d ends and %s%s", c.args, code, ends, out, errs)
		}
		if took := time.Since(began); c.code == 0 && c.age < 1 && took < 40*time.Millisecond {
			t.Errorf("%s: it took %v, and the copy was older", c.args, took)
		}
	}
}
