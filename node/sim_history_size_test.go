package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/storage"
)

func TestHistorySizeIsReported(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"keep_history":"1h"}`)
		at := markTime()
		for i := range 10 {
			a.ok("n1", "PUT", "kv/b/k?w=all", randomDocument(1, 10_000+i))
		}

		node := decodeResponse[api.Node](t, a.ok("n2", "GET", "node", ""))
		size := node.Histories["b"]
		assert.EqualValues(t, 1, node.Keys)
		assert.EqualValues(t, 10, size.Versions)
		assert.InEpsilon(t, 90_000, size.Bytes, 0.1)
		a.wantPage("n2", "/metrics", `rondo_key_history_versions{bucket="b"} 10`)
		a.wantPage("n2", "/metrics", fmt.Sprintf(`rondo_key_history_bytes{bucket="b"} %d`, size.Bytes))
		assert.Equal(t, size, a.bucketList("n3").Histories["b"].HistorySize)

		a.ok("n1", "DELETE", "kv/b/other?erase=true", "")
		a.call("n1", "GET", "kv/b/k?at="+at, "")
		a.do("wait 2m")
		for _, path := range []string{"/metrics", "/v1/node", "/v1/buckets", "/v1/advice", "/v1/events"} {
			response := a.callPath("n1", "GET", path, "")
			require.Equal(t, 200, response.Status, path)
			assert.NotRegexp(t, `~history|@[0-9a-f]{16}`, response.Body, path)
		}
	})
}

func TestHistorySizeNeedsTheWholeBucket(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"keep_history":"1h"}`)
		a.ok("n1", "PUT", "kv/b/k?w=all", "1")
		a.ok("n1", "DELETE", "kv/b/k?w=all", "")
		for i, grant := range []string{"read b/k", "read b"} {
			listing := decodeResponse[api.Buckets](t, a.ok("n1", "GET", "buckets", "", a.addUser(fmt.Sprint("u", i), grant)...))
			assert.Empty(t, listing.Estimates, grant)
			assert.Equal(t, grant == "read b", listing.Histories["b"].Bytes > 0, grant)
		}
	})
}

func TestHotKeyCannotFillAVolumeUnnoticed(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.diskSize = 64 << 20
		a.do("cluster 3")
		a.createBucket("b", `{"keep_history":"168h"}`)
		value := randomDocument(1, 200_000)
		write := func(times int) {
			for range times {
				a.ok("n1", "PUT", "kv/b/hot?w=all", value)
				a.do("wait 1s")
			}
			a.do("wait 10s")
		}
		write(15)
		a.wantHealthyWithoutWarnings()
		write(35)
		a.wantOnlyWarning(api.WarningHistorySize, "within a day if it keeps growing like this, above all that of bucket b", "n1", "n2", "n3")
		a.wantPage("n1", "/metrics", `rondo_warnings{code="history_size"} 1`)
		disk := decodeResponse[api.Node](t, a.ok("n1", "GET", "node", "")).Disk
		assert.Greater(t, disk.FreeBytes, disk.TotalBytes/2)

		a.ok("n1", "DELETE", "kv/b/hot?erase=true", "")
		a.do("wait 15s")
		a.wantHealthyWithoutWarnings()
	})
}

func TestTrimmingOfHistoryIsQuiet(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, `{"keep_history":"1h"}`, func(t *testing.T, a *apiTest) {
		write := func(minutes int, check func()) {
			for range 2 * minutes {
				a.ok("n1", "PUT", "kv/b/k", "1")
				a.do("wait 30s")
				check()
			}
		}
		wantQuiet := func() {
			a.wantHealthyWithoutWarnings()
			a.wantPage("n1", "/metrics", `rondo_tombstones_blocked{member=""} 0`)
		}
		write(2, wantQuiet)
		a.ok("n1", "PATCH", "buckets/b", `{"keep_history":"10s"}`)
		write(3, wantQuiet)
		assert.LessOrEqual(t, a.storedEntries("b"), int64(9))

		a.do("crash n3", "wait 30s")
		write(1, func() {})
		a.do("wait 16m")
		a.wantPage("n1", "/v1/cluster/health", "so deleted and expired keys and old history accumulate")
	})
}

func TestHistoryRisk(t *testing.T) {
	const gigabyte = 1 << 30
	const week = 168 * time.Hour
	for name, c := range map[string]struct {
		keep                time.Duration
		before, now, onDisk float64 // in gigabytes, of 100
		want                string
	}{
		"steady":                  {keep: week, before: 30, now: 30, onDisk: 60},
		"shrinking":               {keep: week, before: 45, now: 30, onDisk: 60},
		"slow growth":             {keep: week, before: 19, now: 20, onDisk: 40},
		"burst of a small one":    {keep: week, before: 0, now: 5, onDisk: 10},
		"fits within its window":  {keep: time.Hour, before: 18, now: 20, onDisk: 40},
		"compresses well":         {keep: week, before: 198, now: 200, onDisk: 12},
		"full of other data":      {keep: week, before: 5, now: 5, onDisk: 92},
		"large":                   {keep: week, before: 50, now: 50, onDisk: 60, want: "over a quarter"},
		"fast growth":             {keep: week, before: 10, now: 20, onDisk: 40, want: "within a day"},
		"short window, tight fit": {keep: time.Hour, before: 0, now: 3, onDisk: 83, want: "within a day"},
	} {
		trend := historyTrend{keep: c.keep, samples: []int64{int64(c.before * gigabyte), int64(c.now * gigabyte)}}
		used := int64(c.onDisk * gigabyte)
		stats := storage.Stats{DiskBytes: used, TotalBytes: 100 * gigabyte, FreeBytes: 100*gigabyte - used, ReserveBytes: 5 * gigabyte}
		message := describeHistoryRisk(map[string]historyTrend{"b": trend, "a": {samples: []int64{1}}}, stats)
		if c.want == "" {
			assert.Empty(t, message, name)
		} else {
			assert.Regexp(t, c.want+".*bucket b;", message, name)
		}
	}
}
