package node

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
)

// program is an application that uses the cluster over plain HTTP, following the documentation.
type program struct {
	*cluster
	bucket string
}

// call sends a request to any node, and retries on another if that node is unavailable.
func (p program) call(method, path string, body any, header ...string) (int, []byte) {
	p.t.Helper()
	b, raw := body.([]byte)
	if !raw && body != nil {
		var err error
		b, err = json.Marshal(body)
		require.NoError(p.t, err)
	}
	for {
		status, _, answer := p.do(method, p.url("n"+strconv.Itoa(1+rand.IntN(3)))+path, string(b), header...)
		if status < 500 {
			return status, answer
		}
	}
}

// at returns the URL path of a key.
func (p program) at(key string) string { return "/v1/kv/" + p.bucket + "/" + url.PathEscape(key) }

// together calls run n times concurrently, and waits for all calls.
func together(n int, run func(i int)) {
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() { run(i) })
	}
	group.Wait()
}

// found is a key with its versions.
type found[V any] struct {
	Key     string
	Context string
	Expires time.Time
	Values  []struct{ Value V }
}

// parse decodes a response.
func parse[V any](p program, b []byte) (answer V) {
	p.t.Helper()
	if err := json.Unmarshal(b, &answer); err != nil {
		p.t.Fatalf("%v: %s", err, b)
	}
	return answer
}

// read returns all versions of a key, and the context that replaces exactly these.
func read[V any](p program, key string) (versions []V, context string) {
	p.t.Helper()
	_, b := p.call("GET", p.at(key), nil)
	answer := parse[found[V]](p, b)
	for _, v := range answer.Values {
		versions = append(versions, v.Value)
	}
	return versions, cmp.Or(answer.Context, "none")
}

// patch changes fields of a document and returns the result. It uses a long timeout, because a
// retried addition may be applied twice.
func (p program) patch(key, ttl, change string) (object map[string]any, expires time.Time) {
	p.t.Helper()
	_, b := p.call("PATCH", p.at(key)+"?timeout=1m&return=value&ttl="+ttl, []byte(change))
	answer := parse[found[map[string]any]](p, b)
	for _, v := range answer.Values {
		object = v.Value
	}
	return object, answer.Expires
}

// batch sends a batch, and retries it until all operations have succeeded.
func (p program) batch(operations string) {
	p.t.Helper()
	for failed := true; failed; {
		_, b := p.call("POST", strings.TrimSuffix(p.at(""), "/"), []byte(operations))
		failed = bytes.Contains(b, []byte(`"code":`))
	}
}

// set changes the bucket's settings. Call it before the first write.
func (p program) set(settings string) {
	p.t.Helper()
	status, b := p.call("PUT", "/v1/buckets/"+p.bucket, []byte(settings))
	require.Equal(p.t, 200, status, "%d: %s", status, b)
}

// once changes a linearizable key. The change is applied only once, even if call retries it.
func (p program) once(method, path string, body any, header ...string) (int, []byte) {
	p.t.Helper()
	ms := time.Now().UnixMilli()
	id := fmt.Sprintf("%08x-%04x-7%03x-8%03x-%012x", ms>>16, ms&0xffff, rand.N(1<<12), rand.N(1<<12), rand.N(1<<48))
	return p.call(method, path, body, append(header, "Idempotency-Key", id)...)
}

// lock waits for a lock, and returns its fencing token and a function that releases it.
func (p program) lock(name string) (token string, unlock func()) {
	p.t.Helper()
	for {
		status, b := p.once("PUT", p.at(name)+"?ttl=1m", "busy", "If-None-Match", "*")
		if status == 200 {
			token = parse[found[any]](p, b).Context
			return token, func() { p.once("DELETE", p.at(name), nil, "If-Match", token) }
		}
		time.Sleep(time.Millisecond) // another client holds the lock
	}
}

// Common application patterns work correctly with many concurrent clients.
func TestEverydayTasks(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	c := startThreeNodes(t)
	for name, task := range map[string]func(program){
		"shopping cart": shoppingCart, "sessions": sessions, "unique user name": userName,
		"page views": pageViews, "lock": oneAtATime, "chat room": chatRoom, "job queue": jobQueue,
		"customers by city": customers, "feature flags": featureFlags, "files": files,
	} {
		t.Run(name, func(t *testing.T) {
			mine := *c
			mine.t = t
			task(program{&mine, strings.ReplaceAll(name, " ", "-")})
		})
	}
}

// Several devices change one cart.
func shoppingCart(p program) {
	p.set(`{"resolve":"merge"}`)
	together(5, func(device int) {
		for i := range 4 {
			p.patch("alice", "0", fmt.Sprintf(`{"tea":{"$add":1},"%d-%d":1}`, device, i))
		}
		p.patch("alice", "0", fmt.Sprintf(`{"%d-0":null}`, device))
	})
	carts, seen := read[map[string]int](p, "alice")
	if assert.Len(p.t, carts, 1) {
		assert.Len(p.t, carts[0], 16)
		assert.Equal(p.t, 20, carts[0]["tea"])
	}
	p.patch("alice", "0", `{"tea":{"$add":1}}`)
	status, b := p.call("DELETE", p.at("alice"), nil, "Rondo-Context", seen)
	assert.Equal(p.t, 409, status, "ordered what the customer has not seen: %s", b)
}

// A session expires some time after its last visit, or ends at logout, even during a visit.
func sessions(p program) {
	p.set(`{"resolve":"merge"}`)
	_, first := p.patch("alice", "30m", `{"user":"alice"}`)
	visit, ends := p.patch("alice", "30m", `{}`)
	assert.Equal(p.t, "alice", visit["user"])
	assert.Greater(p.t, ends, first)
	together(4, func(i int) {
		p.patch("alice", "30m", `{}`)
		if i == 0 {
			p.call("DELETE", p.at("alice"), nil)
		}
	})
	visit, _ = p.patch("alice", "30m", `{}`)
	if len(visit) > 0 {
		p.t.Errorf("visit after the logout: got %v, want none", visit)
	}
}

// When several clients claim a user name concurrently, exactly one succeeds.
func userName(p program) {
	p.set(`{"consistency":"linearizable"}`)
	var got atomic.Int32
	together(6, func(i int) {
		if status, _ := p.once("PUT", p.at("name"), i, "If-None-Match", "*"); status == 200 {
			got.Add(1)
		}
	})
	if n := got.Load(); n != 1 {
		p.t.Errorf("%d got the name, want 1", n)
	}
}

// No page view is lost or counted twice.
func pageViews(p program) {
	p.set(`{"resolve":"merge"}`)
	together(8, func(int) {
		for range 10 {
			p.patch("home", "0", `{"views":{"$add":1}}`)
		}
	})
	pages, _ := read[map[string]int](p, "home")
	if assert.Len(p.t, pages, 1) {
		assert.Equal(p.t, 80, pages[0]["views"])
	}
}

// A lock provides mutual exclusion.
func oneAtATime(p program) {
	p.set(`{"consistency":"linearizable"}`)
	total, last := 0, ""
	var busy atomic.Int32
	together(4, func(int) {
		for range 3 {
			token, unlock := p.lock("printer")
			assert.Equal(p.t, int32(1), busy.Add(1), "clients that hold the lock")
			assert.Greater(p.t, token, last, "tokens must increase")
			last = token
			total++
			busy.Add(-1)
			unlock()
		}
	})
	if total != 12 {
		p.t.Errorf("the lock was held %d times, want 12", total)
	}
}

// One request returns the newest messages of a room.
func chatRoom(p program) {
	p.set(`{"group":"/"}`)
	together(4, func(who int) {
		for n := range 8 {
			now := time.Now().UTC().Format("2006-01-02T15:04:05.000000000Z")
			p.call("PUT", p.at(fmt.Sprint("room/", now, "-", who)), [2]int{who, n})
		}
	})
	_, b := p.call("GET", "/v1/kv/"+p.bucket+"?prefix=room/&reverse=true&limit=20&values=true", nil)
	messages, last := parse[struct{ Keys []found[[2]int] }](p, b).Keys, [4]int{8, 8, 8, 8}
	for _, m := range messages {
		who, n := m.Values[0].Value[0], m.Values[0].Value[1]
		last[who]--
		assert.Equal(p.t, last[who], n, "message of sender %d", who)
		assert.Len(p.t, messages, 20)
	}
}

// keys lists all keys with a prefix.
func (p program) keys(prefix string) (all []string) {
	for cursor, more := "", true; more; more = cursor != "" {
		query := "?limit=7&cursor=" + cursor
		if prefix != "" {
			query += "&prefix=" + url.QueryEscape(prefix)
		}
		_, b := p.call("GET", "/v1/kv/"+p.bucket+query, nil)
		page := parse[struct {
			Cursor string
			Keys   []string
		}](p, b)
		all, cursor = append(all, page.Keys...), page.Cursor
	}
	return all
}

// Each job is processed exactly once, by any worker.
func jobQueue(p program) {
	p.set(`{"consistency":"linearizable","index":["free"]}`)
	for i := range 12 {
		p.once("PUT", p.at(fmt.Sprint(i)), map[string]int{"do": i, "free": 0})
	}
	type job struct{ Do int }
	free := func() []found[job] {
		_, b := p.call("GET", "/v1/kv/"+p.bucket+"?by=free&to=1&limit=3&values=true", nil)
		return parse[struct{ Keys []found[job] }](p, b).Keys
	}
	var mu sync.Mutex
	var done []int
	together(4, func(int) {
		for jobs := free(); len(jobs) > 0; jobs = free() {
			one := jobs[rand.N(len(jobs))]
			at := p.at(one.Key)
			status, b := p.once("PATCH", at, []byte(`{"free":2}`), "If-Match", one.Context)
			if status == 200 { // otherwise another worker has claimed it
				mu.Lock()
				done = append(done, one.Values[0].Value.Do)
				mu.Unlock()
				p.once("DELETE", at, nil, "If-Match", parse[found[any]](p, b).Context)
			}
		}
	})
	slices.Sort(done)
	once := slices.Compact(slices.Clone(done))
	assert.Len(p.t, done, 12, "jobs done")
	assert.Len(p.t, once, 12, "distinct jobs done")
	assert.Empty(p.t, p.keys(""), "jobs left")
}

// Customers can be found by city, even when several clerks move them concurrently. There is an
// index key for each city where a customer has lived, and readers skip the stale ones.
func customers(p program) {
	p.set(`{"group":"/","resolve":"merge"}`)
	cities := []string{"Berlin", "Den Haag", "Łódź"}
	together(3, func(clerk int) {
		for i := range 18 {
			id, city := fmt.Sprint(i%6), cities[(clerk+i/6+i)%3]
			p.batch(fmt.Sprintf(`[{"put":%q,"value":{"city":%q}},{"put":%q,"value":{}}]`, id, city, city+"/"+id))
		}
	})
	for _, id := range []string{"0", "1", "2", "3", "4", "5"} {
		found, _ := read[map[string]string](p, id)
		city := found[0]["city"]
		if got := p.keys(city + "/"); !slices.Contains(got, city+"/"+id) {
			p.t.Errorf("customers of %s: got %q, want %s among them", city, got, id)
		}
	}
}

// Pollers get the flags when they have changed, and 304 otherwise. Long polls get them within a
// second. Two administrators may edit the flags concurrently.
func featureFlags(p program) {
	p.set(`{"resolve":"merge"}`)
	together(2, func(admin int) {
		for i := range 5 {
			p.patch("flags", "0", fmt.Sprintf(`{"flag %d":%d}`, admin, i))
		}
	})
	flags, _ := read[map[string]int](p, "flags")
	if assert.Len(p.t, flags, 1) {
		assert.Equal(p.t, 4, flags[0]["flag 0"])
		assert.Equal(p.t, 4, flags[0]["flag 1"])
	}
	tag := ""
	for _, want := range []int{200, 304, 200, 304} {
		seen := cmp.Or(tag, `"none"`)
		status, header, b := p.do("GET", p.url("n2")+p.at("flags"), "", "If-None-Match", seen)
		if status != want {
			p.t.Fatalf("got %d, want %d: %s", status, want, b)
		}
		tag = header.Get("ETag")
		if status == 304 {
			p.patch("flags", "0", `{"flag 0":6}`)
		}
	}
	_, header, _ := p.do("GET", p.url("n2")+p.at("flags"), "")
	together(13, func(process int) {
		if process == 0 {
			time.Sleep(200 * time.Millisecond) // let all the long polls start
			p.patch("flags", "0", `{"flag 0":7}`)
			return
		}
		url := p.url(fmt.Sprint("n", process%3+1)) + p.at("flags") + "?wait=30s"
		began := time.Now()
		status, _, b := p.do("GET", url, "", "If-None-Match", header.Get("ETag"))
		took := time.Since(began)
		// A request that the change did not wake would last for its whole wait.
		// TestWatchersKnowTheLastState bounds the delay, in virtual time.
		assert.Equal(p.t, 200, status, "process %d", process)
		assert.Contains(p.t, string(b), `"flag 0":7`, "process %d", process)
		assert.Less(p.t, took, 30*time.Second, "process %d", process)
	})
}

// A file larger than the value size limit can be stored in chunks and read back.
func files(p program) {
	const part = 64 << 10
	file := make([]byte, 5*part+1)
	for i := range file {
		file[i] = byte(rand.Uint32())
	}
	var names []string
	for b := range slices.Chunk(file, part) {
		names = append(names, fmt.Sprint("cat.jpg/", len(names)))
		p.call("PUT", p.at(names[len(names)-1]), b, "Content-Type", "image/jpeg")
	}
	p.call("PUT", p.at("cat.jpg"), names)
	parts, _ := read[[]string](p, "cat.jpg")
	var back []byte
	for _, name := range slices.Concat(parts...) {
		_, b := p.call("GET", p.at(name)+"?raw=true", nil)
		back = append(back, b...)
	}
	if !slices.Equal(back, file) {
		p.t.Errorf("%d bytes came back, want the %d of the file", len(back), len(file))
	}
}
