package verify

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/internal/test/mempipe"
)

// fake is an in-process cluster of three nodes with N=3 and no network. Tests can enable bugs in
// it.
type fake struct {
	settings api.Bucket
	beside   map[string]api.Bucket // settings of further buckets
	bug      string
	fault    func(node int, r *http.Request) (status int, body string) // 0 = no fault; -1 = no response

	mu        sync.Mutex
	registers map[string]*fakeRegister
	random    *rand.Rand
	next      int               // version
	expires   map[int]time.Time // by version
	hints     []hint
	healing   chan struct{} // closed to stop background repair
	replicas  [3]map[string]object
	down      [3]bool
	servers   [3]*http.Server
	conns     sync.WaitGroup
	pipes     [3]*mempipe.Pipes
}

// hint is a write that a fallback replica stores for an owner.
type hint struct {
	replica int
	key     string
	object  object
}

// heal syncs the running replicas and delivers hints, every 200 ms.
func (f *fake) heal() {
	for {
		select {
		case <-f.healing:
			return
		case <-time.After(200 * time.Millisecond):
		}
		f.mu.Lock()
		f.hints = slices.DeleteFunc(f.hints, func(h hint) bool {
			if !f.down[h.replica] {
				f.store(h.replica, h.key, h.object)
			}
			return !f.down[h.replica]
		})
		for i := range f.replicas {
			for key := range f.replicas[i] {
				for j := range f.replicas {
					if !f.down[i] && !f.down[j] {
						f.store(j, key, f.replicas[i][key])
					}
				}
			}
		}
		f.mu.Unlock()
	}
}

// object holds the live versions of a key, and all versions that it has ever seen.
type object struct {
	live map[int]string
	seen map[int]bool
}

func (o object) clone() object { return object{maps.Clone(o.live), maps.Clone(o.seen)} }

// merge adds new versions, and drops those that the other object has seen but no longer has.
func merge(a, b object) object {
	out := object{map[int]string{}, map[int]bool{}}
	maps.Copy(out.seen, a.seen)
	maps.Copy(out.seen, b.seen)
	for v := range out.seen {
		data, in := a.live[v]
		other, with := b.live[v]
		switch {
		case in && (with || !b.seen[v]):
			out.live[v] = data
		case with && !a.seen[v]:
			out.live[v] = other
		}
	}
	return out
}

// covered returns the versions that a token covers, or nil if there is no token.
func covered(token string) map[int]bool {
	out := map[int]bool{}
	if token == "" || token == client.NoContext {
		return out
	}
	for s := range strings.SplitSeq(strings.TrimPrefix(token, "c"), ".") {
		v, err := strconv.Atoi(s)
		if err != nil {
			panic(err)
		}
		out[v] = true
	}
	return out
}

func token(seen map[int]bool) string {
	var parts []string
	for _, v := range slices.Sorted(maps.Keys(seen)) {
		parts = append(parts, strconv.Itoa(v))
	}
	if len(parts) == 0 {
		return ""
	}
	return "c" + strings.Join(parts, ".") // a number would be a revision
}

func (o object) covers(seen map[int]bool) bool {
	for v := range seen {
		if !o.seen[v] {
			return false
		}
	}
	return true
}

// newFake serves until the test ends.
func newFake(t *testing.T, bug string) *fake {
	f := &fake{
		settings: api.DefaultBucket, bug: bug, random: rand.New(rand.NewPCG(1, 2)),
		expires: map[int]time.Time{}, healing: make(chan struct{}), beside: map[string]api.Bucket{},
		registers: map[string]*fakeRegister{},
	}
	for i := range f.replicas {
		f.replicas[i] = map[string]object{}
		f.pipes[i] = mempipe.NewPipes()
		f.servers[i] = &http.Server{
			Handler:   http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f.serve(i, w, r) }),
			ConnState: f.countConnection,
		}
		go func() { _ = f.servers[i].Serve(f.pipes[i]) }()
	}
	t.Cleanup(func() {
		close(f.healing)
		for _, s := range f.servers {
			assert.NoError(t, s.Close())
		}
		f.conns.Wait()
	})
	return f
}

// countConnection tracks connections rather than requests, because a handler can begin after Server.Close has returned.
func (f *fake) countConnection(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		f.conns.Add(1)
	case http.StateClosed:
		f.conns.Done()
	}
}

// config returns the configuration of a short load on the fake.
func (f *fake) config() Config {
	return Config{
		Nodes: []string{"http://n1:1", "http://n2:1", "http://n3:1"}, Names: []string{"n1", "n2", "n3"},
		Dial: f.dial, Run: "run", Clients: 8, Keys: 4, Timeout: time.Second,
		ConvergenceTimeout: 5 * time.Second,
	}
}

func (f *fake) dial(_ context.Context, network, addr string) (net.Conn, error) {
	i := int(addr[1] - '1')
	f.mu.Lock()
	down := f.down[i]
	f.mu.Unlock()
	if !down {
		return f.pipes[i].Dial(), nil
	}
	return nil, &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("%s refuses", addr)}
}

func (f *fake) setDown(i int, down bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.down[i] = down
}

func (f *fake) serve(node int, w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the client is gone
	}
	f.mu.Lock()
	took := time.Duration(f.random.IntN(3000)) * time.Microsecond
	down := f.down[node]
	f.mu.Unlock()
	time.Sleep(took)
	if down {
		panic(http.ErrAbortHandler)
	}
	if f.fault != nil {
		switch status, text := f.fault(node, r); {
		case status < 0:
			<-r.Context().Done()
			return
		case status > 0:
			refuse(w, status, text)
			return
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	path, err := url.PathUnescape(r.URL.EscapedPath())
	if err != nil {
		panic(err)
	}
	switch parts := strings.SplitN(path, "/", 5); {
	case path == "/readyz", path == "/livez":
	case path == pipeline.Path:
		http.NotFound(w, r) // the client then sends ordinary requests
	case parts[2] == "buckets":
		f.bucket(w, r, parts[3], body)
	case parts[2] == "explain":
		f.explain(w, parts[4])
	case strings.HasSuffix(parts[3], "-linearizable"):
		f.register(node, w, r, parts[4], string(body))
	case len(parts) == 4:
		f.list(node, w, r)
	case r.Method == http.MethodGet:
		f.get(node, w, r, parts[4])
	default:
		f.write(node, w, r, parts[4], string(body))
	}
}

// bucket serves the settings of a bucket. The main bucket's settings cannot be changed.
func (f *fake) bucket(w http.ResponseWriter, r *http.Request, name string, body []byte) {
	settings, known := f.beside[name]
	if !known {
		settings = f.settings
	}
	if r.Method == http.MethodPut {
		if err := json.Unmarshal(body, &settings); err != nil {
			panic(err)
		}
		f.beside[name] = settings
	}
	reply(w, settings)
}

// list serves the keys of a group, merged from two replicas.
func (f *fake) list(node int, w http.ResponseWriter, r *http.Request) {
	asked := f.reachable(node)
	if len(asked) < 2 {
		refuse(w, 503, `{"code":"quorum_unavailable"}`)
		return
	}
	one, two := asked[0], asked[1]
	q := r.URL.Query()
	prefix := q.Get("prefix")
	names := map[string]bool{}
	for _, i := range []int{one, two} {
		for name := range f.replicas[i] {
			if strings.HasPrefix(name, prefix) && name >= prefix+q.Get("from") &&
				name < prefix+q.Get("to") {
				names[name] = true
			}
		}
	}
	order := slices.Sorted(maps.Keys(names))
	if q.Get("reverse") == "true" && f.bug != "pages in one order" {
		slices.Reverse(order)
	}
	order = order[slices.Index(order, q.Get("cursor"))+1:] // the last key of the page before
	limit, _ := strconv.Atoi(q.Get("limit"))
	var keys []string
	cursor := ""
	for i, name := range order {
		o := merge(f.replicas[one][name], f.replicas[two][name])
		f.store(one, name, o)
		f.store(two, name, o)
		if f.bug == "pages leave keys out" && f.chance(20) || len(f.withoutExpired(o).live) == 0 {
			continue
		}
		if len(keys) == limit {
			cursor = order[i-1]
			if f.bug == "pages end late" {
				cursor = name
			}
			break
		}
		keys = append(keys, fmt.Sprintf(`{"key":%q,"context":%q,"values":[%s]}`, name, token(o.seen), f.values(f.withoutExpired(o))))
	}
	fmt.Fprintf(w, `{"keys":[%s],"cursor":%q,"receipt":{"n":3,"required":2,"replied":2,`+
		`"agreed":true,"ring":1,"coordinator":"n1"}}`, strings.Join(keys, ","), cursor)
}

func refuse(w http.ResponseWriter, status int, body string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body)
}

func reply(w http.ResponseWriter, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	_, _ = w.Write(b)
}

// reachable returns the running replicas, starting with the node's own.
func (f *fake) reachable(node int) []int {
	var out []int
	for i := range 3 {
		if r := (node + i) % 3; !f.down[r] {
			out = append(out, r)
		}
	}
	if f.chance(50) && len(out) == 3 {
		out[1], out[2] = out[2], out[1]
	}
	return out
}

func (f *fake) chance(percent int) bool { return f.random.IntN(100) < percent }

func (f *fake) get(node int, w http.ResponseWriter, r *http.Request, key string) {
	up := f.reachable(node)
	need := map[string]int{"": 2, "1": 1, "all": 3}[r.URL.Query().Get("r")]
	asked := covered(r.Header.Get("Rondo-Context"))
	var got object
	replied := 0
	for _, i := range up {
		if replied < need || !got.covers(asked) && f.bug != "session ignored" {
			got = merge(got, f.replicas[i][key])
			replied++
		}
		if f.bug == "stale reads" && need == 2 && replied == 1 && f.chance(30) {
			break
		}
	}
	if replied < need && f.bug != "stale reads" {
		refuse(w, 503, `{"code":"quorum_unavailable"}`)
		return
	}
	if !got.covers(asked) && f.bug != "session ignored" {
		refuse(w, 504, `{"code":"quorum_timeout"}`)
		return
	}
	if need > 1 && f.bug != "stale reads" {
		for _, i := range up[:min(replied, len(up))] {
			f.store(i, key, got)
		}
	}
	receipt := fmt.Sprintf(`{"n":3,"required":%d,"replied":%d,"agreed":true,"ring":1,`+
		`"coordinator":"n%d"}`, need, max(replied, need), node+1)
	if f.bug == "read receipts" && need == 2 && f.chance(10) {
		receipt = strings.Replace(receipt, `"replied":2`, `"replied":1`, 1)
	}
	if len(f.withoutExpired(got).live) == 0 {
		reason := "never_written"
		if len(got.seen) > 0 {
			reason = "deleted"
			w.Header().Set("Rondo-Context", token(got.seen))
		}
		refuse(w, 404, `{"code":"key_not_found","reason":"`+reason+`","receipt":`+receipt+`}`)
		return
	}
	fmt.Fprintf(w, `{"bucket":"verify","key":%q,"context":%q,"values":[%s],"receipt":%s}`, key,
		token(got.seen), f.values(f.withoutExpired(got)), receipt)
}

// withoutExpired returns an object without its expired versions.
func (f *fake) withoutExpired(o object) object {
	if f.bug == "expired shown" {
		return o
	}
	o = o.clone()
	maps.DeleteFunc(o.live, func(v int, _ string) bool {
		return !f.expires[v].IsZero() && !f.expires[v].After(time.Now())
	})
	return o
}

func (f *fake) values(o object) string {
	var parts, each []string
	for _, v := range slices.Backward(slices.Sorted(maps.Keys(o.live))) {
		data := o.live[v]
		if name, adds := strings.CutPrefix(data, `{"total":{"$add":1},"each":`); adds {
			each = append(each, strings.Trim(name, "{}"))
			continue
		}
		if f.bug == "altered bytes" && f.chance(1) {
			data = strings.Replace(data, "-", "+", 1)
		}
		expires := ""
		if at := f.expires[v]; !at.IsZero() {
			expires = fmt.Sprintf(`,"expires":%q`, at.Format(time.RFC3339Nano))
		}
		parts = append(parts,
			fmt.Sprintf(
				`{"value":%s,"content_type":"application/json","modified":"2026-11-21T10:00:00Z",`+
					`"version":"%d"%s}`, data, v, expires))
	}
	if total := len(each); total > 0 { // a counter: all additions form one value
		if f.bug == "counts twice" && f.chance(20) {
			total++
		}
		return fmt.Sprintf(`{"value":{"total":%d,"each":{%s}},"content_type":"application/json",`+
			`"modified":"2026-11-21T10:00:00Z","version":"1"}`, total, strings.Join(each, ","))
	}
	return strings.Join(parts, ",")
}

func (f *fake) store(i int, key string, o object) {
	if f.bug == "never converges" && i == 2 && len(f.replicas[i][key].live) > 0 {
		return
	}
	f.replicas[i][key] = merge(f.replicas[i][key], o)
}

func (f *fake) write(node int, w http.ResponseWriter, r *http.Request, key, body string) {
	up := f.reachable(node)
	fallbacks := 0
	if len(up) == 1 && r.URL.Query().Get("sloppy") == "true" {
		fallbacks = 1
	}
	if len(up)+fallbacks < 2 {
		refuse(w, 503, `{"code":"quorum_unavailable","outcome":"not_applied"}`)
		return
	}
	if f.bug == "dishonest failures" && f.chance(5) {
		defer refuse(w, 503, `{"code":"quorum_unavailable","outcome":"not_applied"}`)
		w = discard{w}
	}
	sent := r.Header.Get("Rondo-Context")
	if r.Method == http.MethodPatch { // it replaces nothing
		sent = "none"
	}
	past := covered(sent)
	o := f.replicas[up[0]][key].clone()
	if sent == "" {
		// A blind write replaces every acknowledged version, and any running replica may have some.
		for _, i := range up[1:] {
			o = merge(o, f.replicas[i][key])
		}
		past = maps.Clone(o.seen)
	}
	if o.seen == nil {
		o = object{map[int]string{}, map[int]bool{}}
	}
	if f.bug == "last writer wins" {
		past = maps.Clone(o.seen)
	}
	for v := range past {
		delete(o.live, v)
		o.seen[v] = true
	}
	f.next++
	o.seen[f.next] = true
	if r.Method != http.MethodDelete {
		o.live[f.next] = body
	}
	if ttl, err := time.ParseDuration(r.URL.Query().Get("ttl")); err == nil {
		f.expires[f.next] = time.Now().Add(ttl)
	}
	if past == nil {
		past = map[int]bool{}
	}
	past[f.next] = true
	lost := f.bug == "lost writes" && f.chance(20) ||
		f.bug == "lost deletes" && r.Method == http.MethodDelete && f.chance(20)
	if f.bug == "lost elements" && strings.Contains(body, `","`) && f.chance(5) {
		delete(o.live, f.next) // the version counts as seen, but its value is lost
	}
	if !lost {
		for n, i := range up {
			if n < 2 || f.chance(50) {
				f.store(i, key, o)
			}
		}
	}
	if fallbacks > 0 {
		f.hints = append(f.hints, hint{(up[0] + 1) % 3, key, o.clone()})
	}
	if f.bug == "fallbacks of their own accord" && f.chance(5) {
		fallbacks = 1
	}
	acked, durable := 2, 2
	if f.bug == "write receipts" && f.chance(5) {
		acked = 1
	}
	if f.bug == "unsynced" && f.chance(5) {
		durable = 1
	}
	fmt.Fprintf(w, `{"bucket":"verify","key":%q,"context":%q,"version":"%d","receipt":{"n":3,`+
		`"required":2,"acked":%d,"durable":%d,"fallbacks":%d,"ring":1,"coordinator":"n1"}}`,
		key, token(past), f.next, acked, durable, fallbacks)
}

// discard is a ResponseWriter that drops the response.
type discard struct{ http.ResponseWriter }

func (discard) Write(b []byte) (int, error) { return len(b), nil }

func (f *fake) explain(w http.ResponseWriter, key string) {
	var parts []string
	for i := range f.replicas {
		o := f.replicas[i][key]
		values := f.values(o)
		if k := f.registers[key]; k != nil && len(k.each) > 0 {
			o.seen, values = map[int]bool{k.revision: true}, numberOf(k.each)
		}
		h := fnv.New64()
		fmt.Fprint(h, token(o.seen), values)
		problem := ""
		if f.down[i] || f.bug == "mute replica" && i == 1 {
			problem = "unreachable"
		}
		parts = append(parts,
			fmt.Sprintf(`{"node":"n%d","role":"owner","found":%t,"values":[%s],"tombstones":0,`+
				`"digest":"%x","ms":0.1,"error":%q}`,
				i+1, len(o.seen) > 0, values, h.Sum64(), problem))
	}
	parts = append(parts, `{"node":"n4","role":"fallback","found":false,"values":[],"digest":"0","ms":0.1,"error":""}`)
	fmt.Fprintf(w, `{"partition":1,"token":"00","preference":["n1","n2","n3"],"replicas":[%s]}`, strings.Join(parts, ","))
}
