package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// addUser adds a user to the cluster of f, or replaces one, and returns its password.
func (f *replica) addUser(t testing.TB, name string, expires time.Time, grants ...string) string {
	t.Helper()
	var parsed []auth.Grant
	for _, text := range grants {
		g, err := auth.ParseGrant(text)
		require.NoError(t, err)
		parsed = append(parsed, g)
	}
	u, password := auth.User{Name: name}.WithGrants(parsed, expires).WithRandomPassword(time.Time{})
	list, err := auth.Decode(f.layout.Load().Part(ring.Users))
	if err == nil {
		list, err = list.With(u)
	}
	var layout *ring.Layout
	if err == nil {
		layout, err = f.layout.Load().WithPart(ring.Users, list.Encode())
	}
	require.NoError(t, err)
	f.layout.Store(layout)
	return password
}

// untouched is a request body that fails the test if it is read.
type untouched struct{ t *testing.T }

func (u untouched) Read([]byte) (int, error) {
	u.t.Error("the body of a refused request was read")
	return 0, io.EOF
}

// Each route rejects each kind of user, without reading the body or any data, unless the user has
// the permission that the route requires or is an admin.
func TestEveryRouteForEveryUser(t *testing.T) {
	f := newReplica(t)
	s, err := New(Config{
		Coordinator: f, Transactions: f, Buckets: registry{f}, Node: f, Ring: &fakeRing{f: f}, Watchers: f.hub(t),
		IsAdminPassword: func(password string) bool { return password == "secret" },
	})
	require.NoError(t, err)
	// the minimal grant for each permission
	enough := map[permission]string{
		readKey: "read b/k", readPrefix: "read b/k",
		writeKey: "write b/k", writePrefix: "write b/k", writeBucket: "write b/k",
		readAll: "read *",
		useKeys: "read b/k", useBucket: "read b/k", seeBucket: "read b/k", anyUser: "", observe: "observe",
		manageBucket: "manage b", administer: "admin",
	}
	past := time.Now().Add(-time.Minute)
	credentials := map[string][2]string{
		"anonymous":      {},
		"wrong password": {"right" + fmt.Sprint(readKey), "rondo_0000"},
		"wrong name":     {"stranger", f.addUser(t, "expired", past, "admin")},
		"expired":        {"expired", f.addUser(t, "expired", past, "admin")},
		"without grants": {"none", f.addUser(t, "none", time.Time{})},
		"other bucket":   {"bucket", f.addUser(t, "bucket", time.Time{}, "write bb", "write k", "manage bb")},
		"other prefix":   {"prefix", f.addUser(t, "prefix", time.Time{}, "write b/kk", "write b/l")},
		"admin":          {"admin", "secret"},
		"user as admin":  {"boss", f.addUser(t, "boss", time.Time{}, "admin")},
	}
	for to, grant := range enough {
		name := "right" + fmt.Sprint(to)
		if grant != "" {
			credentials[name] = [2]string{name, f.addUser(t, name, time.Time{}, grant)}
		}
	}
	ask := func(to route, kind string, refused bool) (int, string, http.Header) {
		path := strings.NewReplacer("{bucket}", "b", "{code}", "conflict").Replace(to.pattern)
		switch {
		case to.pattern == call.BucketsPrefix+"*":
			path = strings.ReplaceAll(path, "*", "b")
		case path+"/" == call.WatchPrefix:
			path += "?wait=1ms"
		case strings.HasPrefix(path, call.ExplainPrefix):
			path = strings.ReplaceAll(path, "*", "b/k")
		case to.permission == readPrefix || to.permission == writePrefix:
			path += "?prefix=k"
			if strings.HasPrefix(path, call.WatchPrefix) {
				path += "&wait=1ms"
			}
		}
		var body io.Reader = strings.NewReader("{}")
		if refused {
			body = untouched{t}
		}
		r := httptest.NewRequest(to.method, strings.ReplaceAll(path, "*", "k"), body)
		r.Host = "127.0.0.1"
		r.Header.Set("X-Request-Id", "same")
		if c := credentials[kind]; c[0] != "" {
			r.SetBasicAuth(c[0], c[1])
		}
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		return w.Code, w.Body.String(), w.Header()
	}
	for _, to := range s.routes() {
		if to.permission != public && to.permission != anyUser {
			require.NotEmpty(t, enough[to.permission], "%s %s: the test does not know permission %d", to.method, to.pattern, to.permission)
		}
		for kind, c := range credentials {
			u := &auth.User{}
			if list := s.userList(f.layout.Load()); c[0] != "" {
				known, _ := list.User(c[0])
				u = &known
			}
			want := 0 // anything else
			switch {
			case to.permission == public || kind == "admin" || kind == "user as admin":
			case kind == "anonymous", strings.HasPrefix(kind, "wrong"), kind == "expired":
				want = http.StatusUnauthorized
			case to.permission == anyUser:
			case strings.HasPrefix(kind, "other") && to.permission == useKeys:
			case kind == "other prefix" && (to.permission == useBucket || to.permission == writeBucket || to.permission == seeBucket):
				// access to any key of the bucket is enough for the route
			default:
				want = http.StatusForbidden
				for _, g := range u.Grants {
					right := enough[to.permission]
					managesTheKey := g.String() == "manage b" && strings.HasSuffix(right, " b/k")
					if managesTheKey || g.Action == auth.Admin || g.String() == right ||
						right == "read b/k" &&
							(g.String() == "write b/k" || g.String() == "read *") ||
						to.permission == seeBucket && g.Action == auth.Observe {
						want = 0
					}
				}
			}
			f.objects = map[ring.Key]vclock.Object{}
			got, body, header := ask(to, kind, want != 0)
			refused := got == http.StatusUnauthorized || got == http.StatusForbidden
			what := fmt.Sprintf("%s %s, %s: %d %s", to.method, to.pattern, kind, got, body)
			assert.Equal(t, want != 0, refused, "whether it is refused: %s", what)
			if refused {
				assert.Equal(t, want, got, what)
			}
			if !refused {
				continue
			}
			var p api.Problem
			require.NoError(t, json.Unmarshal([]byte(body), &p), what)
			assert.Equal(t, got, p.Status, what)
			if got == http.StatusUnauthorized {
				assert.NotEmpty(t, header.Get("WWW-Authenticate"), what)
			} else {
				assert.Empty(t, header.Get("WWW-Authenticate"), what)
			}
			f.objects = map[ring.Key]vclock.Object{ring.NewKey("b", "k"): oneValue("v")}
			_, again, _ := ask(to, kind, true)
			assert.Equal(t, body, again, "%s %s, %s: the response reveals whether the key exists", to.method, to.pattern, kind)
		}
	}
}

func oneValue(value string) vclock.Object {
	o, _ := vclock.Object{}.Put(testActor, vclock.Clock{}, vclock.Sibling{
		Time: 1, ContentType: vclock.TypeText, Value: []byte(value),
	})
	return o
}

// Grants are enforced key by key in listings, batches and other requests for many keys.
func TestGrantsFilterKeys(t *testing.T) {
	f := newReplica(t)
	eu := f.addUser(t, "eu", time.Time{}, "write orders/eu/", "read carts")
	watch := f.addUser(t, "watch", time.Time{}, "observe")
	for _, key := range []string{"eu/1", "us/1"} {
		f.objects[ring.NewKey("orders", key)] = oneValue("secret")
	}
	f.objects[ring.NewKey("carts", "a")] = oneValue("1")
	f.buckets["orders"], f.buckets["staff"] = f.settingsOf(""), f.settingsOf("")
	f.objects[ring.NewKey("staff", "k")] = oneValue("1")
	url, _ := serve(t, f, func(c *Config) { c.Anonymous = auth.Read })
	for _, c := range []struct {
		password, request, body string
		status                  int
		has, lacks              string
	}{
		{eu, "GET /v1/kv/orders?prefix=eu/&values=true", "", 200, "secret", "us/1"},
		{eu, "GET /v1/kv/orders?prefix=eu/1", "", 200, "eu/1", ""},
		{eu, "GET /v1/kv/orders", "", 403, `prefix= for those that begin with \"eu/\"`, "us/1"},
		{eu, "GET /v1/kv/orders?prefix=e", "", 403, "prefix=", ""},
		{eu, "GET /v1/kv/orders?prefix=eu/&by=mail&is=a", "", 400, "no such index", ""},
		{eu, "GET /v1/kv/orders?by=mail&is=a", "", 403, "prefix=", ""},
		{eu, "GET /v1/kv/orders?prefix=e&by=mail&is=a&count=true", "", 403, "prefix=", ""},
		{eu, "GET /v1/kv/carts?prefix=a&by=mail&is=a", "", 400, "no such index", ""},
		{eu, "POST /v1/kv/orders", `[{"put":"eu/2","value":1},{"put":"us/2","value":1}]`, 200, "permission_denied", ""},
		{eu, "POST /v1/kv/orders", `[{"get":"eu/1"}]`, 200, "secret", "denied"},
		{eu, "POST /v1/kv/orders", `[{"get":"us/1"}]`, 200, "permission_denied", "secret"},
		{eu, "POST /v1/kv/carts", `[{"put":"a","value":1}]`, 200, "permission_denied", ""},
		{eu, "POST /v1/kv/orders", `[{"get":"us/1"},{"delete":"eu/3"}]`, 200, "permission_denied", "secret"},
		{eu, "DELETE /v1/kv/orders?all=true", "", 403, "prefix=", ""},
		{eu, "DELETE /v1/kv/orders?prefix=eu/3", "", 200, `"ok":true`, ""},
		{eu, "POST /v1/kv/staff", `[{"put":"a","value":1}]`, 403, "permission_denied", ""},
		{eu, "GET /v1/buckets", "", 200, "orders", "staff"},
		// a count would reveal keys that the user may not see
		{eu, "GET /v1/buckets", "", 200, `"carts":{"keys":1`, `"orders":{"keys"`},
		{eu, "GET /v1/buckets", "", 200, "orders", "staff"},
		{eu, "GET /v1/whoami", "", 200, `orders/eu/"`, "password"},
		{eu, "GET /v1/buckets/staff", "", 403, "staff", ""},
		{eu, "GET /v1/explain/orders/eu/1", "", 200, "secret", ""},
		{eu, "GET /v1/explain/orders/us/1", "", 403, "read this key", "digest"},
		{eu, "GET /v1/kv/orders%2Feu/1", "", 400, "", "secret"},
		{eu, "GET /v1/kv/orders/eu/%2E%2E/us/1", "", 404, "", "secret"}, // a key of this very name
		{eu, "GET /v1/kv/orders/?key=eu/../us/1", "", 404, "", "secret"},
		{eu, "GET /v1/kv/orders/?key=us/1", "", 403, "", "secret"},
		{eu, "GET /v1/explain/orders/?key=us/1", "", 403, "", "secret"},
		{watch, "GET /v1/explain/orders/eu/1", "", 403, "read this key", "digest"},
		{watch, "GET /v1/buckets", "", 200, `"staff":{"keys":1`, ""},
		{"", "GET /v1/kv/orders/us/1", "", 200, "secret", ""},
		{"", "PUT /v1/kv/orders/us/1", "1", 401, "no credentials", ""},
		{"rondo_00", "GET /v1/kv/orders/us/1", "", 401, "incorrect user name", "secret"},
		{"of-a-proxy", "GET /v1/kv/orders/us/1", "", 401, "remove the Authorization header", "secret"},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		r, err := http.NewRequest(method, url+path, strings.NewReader(c.body))
		require.NoError(t, err)
		if c.password != "" {
			r.Header.Set("Authorization", "Bearer "+c.password)
		}
		resp, body := send(t, r)
		assert.Equal(t, c.status, resp.StatusCode, "%s: %s", c.request, body)
		assert.Contains(t, body, c.has, c.request)
		if c.lacks != "" {
			assert.NotContains(t, body, c.lacks, c.request)
		}
	}
	if _, written := f.objects[ring.NewKey("orders", "us/2")]; written {
		t.Error("a batch has written a key that its user may not write")
	}
}

// A connection's cached session is not reused with another header, after the user or the cluster
// secret has changed, or after the password has expired.
func TestSessionsAreRevalidated(t *testing.T) {
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "read *")
	secret := "first"
	inBubble(t, f, func(c *Config) {
		c.Anonymous, c.IsAdminPassword = 0, func(password string) bool { return password == secret }
	}, func(t *testing.T, p *pipes, s *Server) {
		expires := f.addUser(t, "soon", time.Now().Add(time.Minute), "read *")
		c := p.Dial()
		defer c.Close()
		answers := bufio.NewReader(c)
		ask := func(name, password string) int {
			r := httptest.NewRequest("GET", "http://x/v1/kv/b/k", nil)
			if name != "" {
				r.SetBasicAuth(name, password)
			}
			go r.Write(c)
			resp, err := http.ReadResponse(answers, r)
			require.NoError(t, err)
			io.Copy(io.Discard, resp.Body)
			return resp.StatusCode
		}
		for _, step := range []struct {
			what, name, password string
			want                 int
			before               func()
		}{
			{"alice", "alice", alice, 404, nil},
			{"alice again", "alice", alice, 404, nil},
			{"nobody", "", "", 401, nil},
			{"a wrong password", "alice", alice[1:], 401, nil},
			{"admin", "admin", "first", 404, nil},
			{"admin after a rotation", "admin", "first", 401, func() { secret = "second" }},
			{"one who expires", "soon", expires, 404, nil},
			{"one who has expired", "soon", expires, 401, func() { time.Sleep(time.Minute) }},
			{"alice, who is still there", "alice", alice, 404, nil},
			{"alice with a new password", "alice", alice, 401, func() {
				f.addUser(t, "alice", time.Time{}, "read *")
			}},
		} {
			if step.before != nil {
				step.before()
			}
			if got := ask(step.name, step.password); got != step.want {
				t.Errorf("%s: got %d, want %d", step.what, got, step.want)
			}
		}
	})
}

// listings is a coordinator that calls a function after each page.
type listings struct {
	*replica
	then func()
}

func (l listings) List(ctx context.Context, bucket string, o quorum.ListOptions) (quorum.ListPage, error) {
	defer l.then()
	return l.replica.List(ctx, bucket, o)
}

// Profiles require admin permission. Without a cluster secret, local clients have it.
func TestProfiles(t *testing.T) {
	for anonymous, want := range map[auth.Action]int{
		0: 401, auth.Read: 401, auth.Admin: 200,
	} {
		url, _ := serve(t, newReplica(t), func(c *Config) { c.Anonymous = anonymous })
		resp, body := fetch(t, "GET", url+"/debug/pprof/heap", "")
		assert.Equal(t, want, resp.StatusCode, "anonymous right %v", anonymous)
		if want == 200 {
			assert.NotEmpty(t, body, "anonymous right %v", anonymous)
		}
	}
}

// Most HTTP libraries escape @ in a path.
func TestEscapedUserName(t *testing.T) {
	f := newReplica(t)
	f.addUser(t, "alice@example.com", time.Time{}, "read b")
	url, _ := serve(t, f, func(c *Config) { c.Ring = &fakeRing{f: f} })
	for name, want := range map[string]int{
		"alice@example.com":     http.StatusOK,
		"alice%40example.com":   http.StatusOK,
		"alice%2540example.com": http.StatusNotFound,
	} {
		resp, body := fetch(t, "GET", url+"/v1/users/"+name, "")
		assert.Equal(t, want, resp.StatusCode, "%s: %s", name, body)
	}
}
