package node

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// historyTypes has the settings of every type of bucket, with history.
var historyTypes = map[string]string{
	"siblings":     `{"keep_history":"1h","group":"/"}`,
	"lww":          `{"keep_history":"1h","resolve":"lww","n":2}`,
	"merge":        `{"keep_history":"1h","resolve":"merge"}`,
	"linearizable": `{"keep_history":"1h","consistency":"linearizable","group":"/"}`,
}

// withHistoryTypes runs a test for each of historyTypes, in the bucket "b".
func withHistoryTypes(t *testing.T, test func(t *testing.T, a *apiTest)) {
	t.Parallel()
	for name, settings := range historyTypes {
		t.Run(name, func(t *testing.T) { withBucket(t, settings, test) })
	}
}

// markTime returns a time between the earlier and the later writes, as a parameter.
func markTime() string {
	time.Sleep(10 * time.Millisecond)
	defer time.Sleep(10 * time.Millisecond)
	return time.Now().UTC().Format(time.RFC3339Nano)
}

// timeline follows the cursors of a key's history, and returns each version's first value, "deleted" or "expired".
func (a *apiTest) timeline(node, key, query string) (versions []string) {
	a.t.Helper()
	for cursor := ""; ; {
		var page api.KeyHistory
		a.decode(a.ok(node, "GET", "kv/"+key+"?history=true"+query+cursor, ""), &page)
		for _, version := range page.Versions {
			switch {
			case version.Deleted:
				versions = append(versions, "deleted")
			case version.Expired:
				versions = append(versions, "expired")
			default:
				versions = append(versions, string(version.Values[0].Data))
			}
		}
		if page.Cursor == "" {
			return versions
		}
		cursor = "&cursor=" + page.Cursor
	}
}

// listedKeys follows the cursors of a listing without values.
func (a *apiTest) listedKeys(node, query string) (keys []string) {
	a.t.Helper()
	for cursor := ""; ; {
		var page api.Page[api.Key]
		a.decode(a.ok(node, "GET", "kv/b?"+query+cursor, ""), &page)
		for _, key := range page.Keys {
			keys = append(keys, string(key))
		}
		if page.Cursor == "" {
			return keys
		}
		cursor = "&cursor=" + page.Cursor
	}
}

// storedEntries counts the entries of a bucket's history on all running nodes.
func (a *apiTest) storedEntries(bucket string) (total int64) {
	for _, h := range a.s.up() {
		counts, err := h.running().store.Listing().KeyCounts()
		require.NoError(a.t, err)
		for id, count := range counts {
			if strings.HasPrefix(id, "~history."+bucket+"#") {
				total += count
			}
		}
	}
	return total
}

func TestPastOfAKey(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		large := fmt.Sprintf(`{"v":"%s"}`, strings.Repeat("x", 300_000))
		states := map[string]string{markTime(): "404 key_not_found"}
		write := func(node, method, body, want string) {
			a.ok(node, method, "kv/b/g/k", body)
			states[markTime()] = want
		}
		write("n1", "PUT", `{"v":1}`, `{"v":1}`)
		write("n2", "PUT", large, large)
		write("n3", "DELETE", "", "404 key_not_found")
		a.do("wait 12m") // the tombstone is collected
		write("n2", "PUT", `{"v":3}`, `{"v":3}`)
		write("n1", "PUT", `{"v":4}`, `{"v":4}`)

		for _, node := range []string{"n1", "n2", "n3"} {
			for at, want := range states {
				read := a.call(node, "GET", "kv/b/g/k?at="+at, "")
				assert.Equal(t, want, read.value(), "at %s through %s", at, node)
				assert.LessOrEqual(t, len(read.Values), 1, "siblings at %s", at)
			}
			for _, limit := range []string{"", "&limit=1", "&limit=2"} {
				assert.Equal(t, []string{`{"v":4}`, `{"v":3}`, "deleted", large, `{"v":1}`}, a.timeline(node, "b/g/k", limit))
			}
		}
	})
}

func TestPastOfManyKeys(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		batch := func(from, to int, format string) (keys []string) {
			var operations []string
			for i := from; i < to; i++ {
				keys = append(keys, fmt.Sprintf("g/%03d", i))
				operations = append(operations, fmt.Sprintf(format, keys[i-from]))
			}
			response := a.ok("n1", "POST", "kv/b", "["+strings.Join(operations, ",")+"]")
			require.Equal(t, to-from, strings.Count(response.Body, `"status":200`))
			return keys
		}
		before := batch(0, 400, `{"put":%q,"value":{"v":"old"}}`)
		at := markTime()
		changed := slices.Concat(batch(0, 50, `{"put":%q,"value":{"v":"new"}}`), batch(200, 400, `{"delete":%q}`), batch(400, 420, `{"put":%q,"value":{"v":"new"}}`))
		until := markTime()
		batch(50, 60, `{"put":%q,"value":{"v":"later"}}`)
		a.do("wait 1m")

		assert.ElementsMatch(t, before, a.listedKeys("n2", "limit=70&at="+at))
		assert.ElementsMatch(t, before[100:200], a.listedKeys("n2", "prefix=g/1&at="+at))
		assert.ElementsMatch(t, before, a.listedKeys("n2", "at="+at+"&where="+url.QueryEscape(`{"v":"old"}`)))
		assert.ElementsMatch(t, changed, a.listedKeys("n3", "limit=70&changed_since="+at+"&changed_until="+until))
		assert.Len(t, a.listedKeys("n3", "changed_since="+until), 10)
		assert.Equal(t, 400, strings.Count(a.ok("n3", "GET", "export/b?at="+at, "").Body, `"old"`))
		assert.Equal(t, 2, strings.Count(a.ok("n3", "POST", "kv/b?at="+at, `[{"get":"g/000"},{"get":"g/399"},{"get":"g/400"}]`).Body, `"old"`))

		var settings api.Bucket
		a.decode(a.ok("n1", "GET", "buckets/b", ""), &settings)
		if settings.Group != "" {
			want := slices.Clone(before[150:390])
			assert.Equal(t, want, a.listedKeys("n1", "prefix=g/&from=150&to=390&limit=200&at="+at))
			slices.Reverse(want)
			assert.Equal(t, want, a.listedKeys("n1", "prefix=g/&from=150&to=390&reverse=true&limit=200&at="+at))
		}
		assert.NotContains(t, a.ok("n1", "GET", "buckets", "").Body, "~history")
	})
}

func TestPastOutsideTheWindow(t *testing.T) {
	withBucket(t, `{}`, func(t *testing.T, a *apiTest) {
		wantRefused := func(at string) {
			t.Helper()
			for _, request := range [][2]string{{"GET", "kv/b/k"}, {"GET", "kv/b"}, {"POST", "kv/b"}, {"GET", "export/b"}} {
				body := map[string]string{"POST": `[{"get":"k"}]`}[request[0]]
				response := a.call("n2", request[0], request[1]+"?at="+at, body)
				assert.Equal(t, 400, response.Status, "%s at %s: %s", request, at, response.Body)
			}
		}
		a.ok("n1", "PUT", "kv/b/k", "1")
		early := markTime()
		wantRefused(early)

		a.ok("n1", "PATCH", "buckets/b", `{"keep_history":"1h"}`)
		kept := markTime()
		a.ok("n1", "PUT", "kv/b/k", "2")
		a.wantValue("n2", "kv/b/k?at="+kept, "1")
		assert.Equal(t, []string{"2", "1"}, a.timeline("n3", "b/k", ""))
		for _, at := range []string{early, "1900-01-01T00:00:00Z", "9999-01-01T00:00:00Z", time.Now().Add(time.Minute).UTC().Format(time.RFC3339)} {
			wantRefused(at)
		}

		a.do("wait 2m")
		a.ok("n1", "PATCH", "buckets/b", `{"keep_history":"1m"}`)
		wantRefused(kept)
		assert.Equal(t, []string{"2"}, a.timeline("n3", "b/k", ""))
		a.do("wait 2m")
		assert.Zero(t, a.storedEntries("b"), "after shortening")
		a.ok("n1", "PATCH", "buckets/b", `{"keep_history":"1h"}`)
		wantRefused(kept)

		a.ok("n1", "PUT", "kv/b/k?w=all", "3")
		for _, settings := range []string{`{}`, `{"ttl":"1h"}`} {
			assert.Equal(t, 409, a.call("n2", "PUT", "buckets/b", settings).Status, settings)
		}
		a.ok("n2", "PUT", "buckets/b", `{"keep_history":"2h"}`)
		a.do("wait 10s")
		assert.EqualValues(t, 3, a.storedEntries("b"))
		a.ok("n1", "PATCH", "buckets/b", `{"keep_history":null}`)
		a.do("wait 10s")
		assert.Zero(t, a.storedEntries("b"), "after turning it off")
	})
}

func TestPastThatFastClocksHaveTrimmedIsRefused(t *testing.T) {
	withBucket(t, `{"keep_history":"24h"}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PUT", "kv/b/k", "1")
		trimmed := markTime()
		a.ok("n1", "PUT", "kv/b/k", "2")
		a.do("clock n1 +48h", "clock n2 +48h", "wait 1m", "heal", "wait 5s")
		require.Zero(t, a.storedEntries("b"))

		for _, restart := range []string{"wait 1s", "blackout all"} {
			a.do(restart, "wait 10s")
			for _, path := range []string{"kv/b/k?at=", "kv/b?at=", "kv/b?changed_since="} {
				response := a.call("n3", "GET", path+trimmed, "")
				assert.Contains(t, response.Body, api.ReasonOutsideHistory, "%s after %s", path, restart)
			}
			var page api.KeyHistory
			a.decode(a.ok("n3", "GET", "kv/b/k?history=true", ""), &page)
			assert.True(t, page.Since.After(time.Now()), "the history claims to be complete since %v", page.Since)
		}

		a.ok("n3", "PATCH", "buckets/b", `{"keep_history":"168h"}`)
		assert.Contains(t, a.call("n3", "GET", "kv/b/k?at="+trimmed, "").Body, api.ReasonOutsideHistory, "in a longer window")
	})
}

func TestPastHidesExpiredValues(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PUT", "kv/b/k", `{"v":1}`)
		a.ok("n1", "PUT", "kv/b/k?ttl=10s", `{"v":2}`)
		at := markTime()
		a.ok("n1", "PUT", "kv/b/k", `{"v":3}`)
		a.wantValue("n2", "kv/b/k?at="+at, `{"v":2}`)
		a.do("wait 11s")
		a.wantValue("n2", "kv/b/k?at="+at, "404 key_not_found")
		assert.Equal(t, []string{`{"v":3}`, "expired", `{"v":1}`}, a.timeline("n2", "b/k", ""))
	})
}

func TestPastJoinsConcurrentWrites(t *testing.T) {
	withBucket(t, `{"keep_history":"1h"}`, func(t *testing.T, a *apiTest) {
		a.do("split n1 / n2 n3", "wait 10s")
		a.ok("n1", "PUT", "kv/b/k?w=1", `"left"`)
		a.ok("n2", "PUT", "kv/b/k", `"right"`)
		at := markTime()
		a.ok("n2", "PUT", "kv/b/k", `"right again"`)
		a.do("heal", "wait 30s")
		a.ok("n3", "PUT", "kv/b/k", `"resolved"`)

		var values []json.RawMessage
		for _, value := range a.ok("n3", "GET", "kv/b/k?at="+at, "").Values {
			values = append(values, value.Value)
		}
		assert.ElementsMatch(t, []json.RawMessage{[]byte(`"left"`), []byte(`"right"`)}, values)
	})
}

func TestEraseReachesAnAbsentReplica(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		if strings.HasSuffix(t.Name(), "lww") { // it has no quorum without one of its two replicas
			a.ok("n1", "PATCH", "buckets/b", `{"n":3}`)
		}
		a.ok("n1", "PUT", "kv/b/k", `{"v":1}`)
		at := markTime()
		a.ok("n1", "PUT", "kv/b/k", `{"v":2}`)
		a.do("crash n3", "wait 10s")
		a.ok("n1", "DELETE", "kv/b/k?erase=true", "")
		assert.Empty(t, a.timeline("n2", "b/k", ""))

		a.restart("n3")
		a.do("crash n1")
		a.wantValue("n3", "kv/b/k?at="+at, "404 key_not_found")
		a.restart("n1")
		a.do("wait 1m")
		assert.LessOrEqual(t, a.storedEntries("b"), int64(6), "only the erasure and the delete remain")
		a.ok("n2", "PUT", "kv/b/k", `{"v":3}`)
		assert.Equal(t, []string{`{"v":3}`}, a.timeline("n3", "b/k", ""))
	})
}

// A delete only moves the value into the history, so erasing is how a key makes room.
func TestEraseOnFullDisks(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.diskSize = 64 << 20
		a.s.reserve = 16 << 20
		a.do("cluster 4")
		a.createBucket("b", `{"keep_history":"1h"}`)
		const keys = "a b c d" // some are forwarded
		a.writeKeys("1", keys)
		for _, h := range a.s.hosts {
			h.disk.SetCapacity(h.disk.Used() + 14<<20)
		}
		a.do("wait 10s")
		require.Contains(t, a.call("n1", "PUT", "kv/b/a", "2").Body, "full")

		for key := range strings.FieldsSeq(keys) {
			a.ok("n1", "DELETE", "kv/b/"+key+"?erase=true", "")
			assert.Empty(t, a.timeline("n2", "b/"+key, ""))
		}
	})
}
