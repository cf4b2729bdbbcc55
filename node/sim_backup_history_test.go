package node

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/storage/past"
)

// pastTest backs up the bucket "b", and compares its past with that of restored buckets.
type pastTest struct {
	*backupTest
	times []string // one after each write
}

func withPastBackups(t *testing.T, settings string, test func(t *testing.T, p *pastTest)) {
	withBucket(t, settings, func(t *testing.T, a *apiTest) {
		test(t, &pastTest{backupTest: &backupTest{apiTest: a, location: newSimLocation()}, times: []string{markTime()}})
	})
}

// write puts a number into a key, or deletes it if that is 0.
func (p *pastTest) write(key string, number int) {
	if number == 0 {
		p.ok("n2", "DELETE", "kv/b/"+key, "")
	} else {
		p.ok("n1", "PUT", "kv/b/"+key, fmt.Sprintf(`{"v":%d}`, number))
	}
	time.Sleep(200 * time.Millisecond) // for the other replicas
	p.times = append(p.times, markTime())
}

// pastOf describes all keys of a bucket at p.times, and the timelines of some up to the last of those.
func (p *pastTest) pastOf(a *apiTest, bucket string, keys ...string) map[string][]string {
	described := map[string][]string{}
	for _, at := range p.times {
		var page api.Page[api.Object]
		a.decode(a.ok("n1", "GET", "kv/"+bucket+"?values=true&at="+at, ""), &page)
		for _, object := range page.Keys {
			for _, value := range object.Values {
				name := at + " " + string(object.Key)
				described[name] = append(described[name], fmt.Sprint(string(value.Data), value.Modified, value.Expires, value.Revision()))
			}
		}
	}
	last, err := time.Parse(time.RFC3339, p.times[len(p.times)-1])
	require.NoError(p.t, err)
	for _, key := range keys {
		var page api.KeyHistory
		a.decode(a.ok("n1", "GET", "kv/"+bucket+"/"+key+"?history=true", ""), &page)
		for _, version := range page.Versions {
			if version.Modified.Before(last) {
				described[key] = append(described[key], fmt.Sprint(version.Modified, version.Deleted, version.Expired, len(version.Values)))
			}
		}
	}
	return described
}

// restoreInto restores a backup of p.
func (p *pastTest) restoreInto(a *apiTest, saved *backup.Backup, request api.RestoreRequest) (bulk.RestoreResult, error) {
	engine := bulk.Engine{Client: a.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
	restore, err := engine.NewRestore(p.location, saved, bulk.RestoreOptions{RestoreRequest: request})
	require.NoError(p.t, err)
	return restore.Run(p.t.Context())
}

func (p *pastTest) mustRestore(a *apiTest, saved *backup.Backup, request api.RestoreRequest) {
	p.t.Helper()
	result, err := p.restoreInto(a, saved, request)
	require.NoError(p.t, err, "%v", result.Failures)
}

// restoreWithPause restores a backup in place, and calls pause after the first page of keys.
func (p *pastTest) restoreWithPause(saved *backup.Backup, pause func()) {
	var once sync.Once
	engine := bulk.Engine{Client: p.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
	engine.Pace = func(context.Context, time.Duration) error {
		once.Do(pause)
		return nil
	}
	restore, err := engine.NewRestore(p.location, saved, bulk.RestoreOptions{})
	require.NoError(p.t, err)
	_, err = restore.Run(p.t.Context())
	require.NoError(p.t, err)
}

func (p *pastTest) wantPastRefused(bucket string) {
	p.t.Helper()
	assert.Contains(p.t, p.call("n1", "GET", "kv/"+bucket+"/k?at="+p.times[1], "").Body, api.ReasonOutsideHistory, bucket)
}

func TestBackupCarriesHistory(t *testing.T) {
	t.Parallel()
	for name, settings := range historyTypes {
		t.Run(name, func(t *testing.T) { withPastBackups(t, settings, checkBackupCarriesHistory) })
	}
}

func checkBackupCarriesHistory(t *testing.T, p *pastTest) {
	long := strings.Repeat("%00", api.MaxKey)
	keys := []string{"k", "same", "collected", "again", "deleted", "erased", "ttl", long}
	p.putMany("filler", 100, 1)
	for _, key := range keys {
		p.write(key, 1)
		p.write(key, 2)
	}
	p.write("collected", 0)
	p.write("again", 0)
	p.do("wait 12m")
	p.write("again", 3)
	full, _ := p.backUp()
	require.EqualValues(t, 107, full.Keys)
	assert.Len(t, full.Buckets, 2)

	p.write("same", 2)
	p.write("k", 3)
	p.ok("n1", "PUT", "kv/b/ttl?ttl=1m", `{"v":3}`)
	p.ok("n1", "DELETE", "kv/b/erased?erase=true", "")
	p.write("deleted", 0)
	incremental, _ := p.backUp()
	require.Empty(t, incremental.FullReason)
	assert.Equal(t, int64(105), incremental.Keys)

	p.do("wait 2m") // a value expires
	want := p.pastOf(p.apiTest, "b", keys...)
	require.Len(t, want["again"], 4)

	target := p.target()
	p.mustRestore(target, incremental, api.RestoreRequest{})
	assert.Equal(t, want, p.pastOf(target, "b", keys...), "in another cluster")
	assert.NotContains(t, target.ok("n1", "GET", "buckets", "").Body, "~history")

	p.ok("n1", "DELETE", "buckets/b?drop=true", "")
	p.mustRestore(p.apiTest, incremental, api.RestoreRequest{})
	p.mustRestore(p.apiTest, incremental, api.RestoreRequest{})
	p.ok("n1", "PUT", "kv/b/deleted", `{"v":9}`)
	assert.Equal(t, want, p.pastOf(p.apiTest, "b", keys...), "after a drop")

	second, _ := p.backUp()
	p.mustRestore(p.apiTest, second, api.RestoreRequest{Bucket: "b", As: "c"})
	assert.Equal(t, p.pastOf(target, "b", "k"), p.pastOf(p.apiTest, "c", "k"), "after a second restore")
}

func TestBackupDatesRewrittenValues(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.putMany("b", 100, 1)
		p.write("k", 1)
		p.backUp()
		p.write("k", 1)
		saved, values := p.backUp()
		require.Empty(t, saved.FullReason)
		var current api.Object
		p.decode(p.ok("n1", "GET", "kv/b/k", ""), &current)
		assert.Equal(t, current.Values[0].Modified, values["b/k"][0].Modified)
	})
}

func TestRestoredHistoryEndsWithTheSavedState(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		p.write("k", 2)
		p.afterPages = []func(){func() {
			p.write("k", 3)
			p.write("k", 4)
		}}
		saved, _ := p.backUp()
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "c"})
		p.wantValue("n2", "kv/c/k?at="+p.times[4], `{"v":2}`)
		assert.Equal(t, []string{`{"v":2}`, `{"v":2}`, `{"v":1}`}, p.timeline("n2", "c/k", ""))
	})
}

func TestIncrementalBackupSavesEntriesFromItsOwnTime(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.put("a/k", "1")
		p.putMany("b", 300, 1)
		p.backUp()
		p.write("k", 1)
		p.afterPages = []func(){func() { // after the bucket a
			p.write("k", 2)
			p.putMany("b", 300, 2) // some of these entries share a sector with an inherited one
		}}
		saved, _ := p.backUp()
		require.Empty(t, saved.FullReason)
		p.wantValue("n2", "kv/b/k", `{"v":2}`)
		require.Empty(t, p.compareWithFull().FullReason)

		p.ok("n1", "DELETE", "buckets/b?drop=true", "")
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{})
		p.wantValue("n2", "kv/b/k?at="+p.times[1], `{"v":1}`)
		p.undoJob(api.UndoRequest{Since: p.times[1]})
		p.wantValue("n2", "kv/b/k", `{"v":1}`)
	})
}

func TestRestoredHistoryHasTransactionsFromTheBackupsTime(t *testing.T) {
	withPastBackups(t, historyTypes["linearizable"], func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		p.write("moved", 1)
		p.afterPages = []func(){func() {
			p.ok("n2", "POST", "txn", `[{"bucket":"b","put":"k","value":2},{"bucket":"b","delete":"moved"},{"bucket":"b","put":"new","value":1}]`)
			p.do("wait 1s")
			p.times = append(p.times, markTime())
		}}
		saved, _ := p.backUp()
		want := p.pastOf(p.apiTest, "b", "k", "moved", "new")
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "c"})
		assert.Equal(t, want, p.pastOf(p.apiTest, "c", "k", "moved", "new"))
	})
}

func TestUndoAfterRestore(t *testing.T) {
	t.Parallel()
	for name, settings := range historyTypes {
		t.Run(name, func(t *testing.T) { withPastBackups(t, settings, checkUndoAfterRestore) })
	}
}

func checkUndoAfterRestore(t *testing.T, p *pastTest) {
	p.writeKeys(earlierValue, "good damaged deleted")
	since := markTime()
	p.writeKeys(damagedValue, "damaged created")
	p.writeKeys(noValue, "deleted")
	until := markTime()
	p.writeKeys(laterValue, "later")
	p.do("wait 5s")
	saved, _ := p.backUp()
	p.ok("n1", "DELETE", "buckets/b?drop=true", "")
	p.mustRestore(p.apiTest, saved, api.RestoreRequest{})

	assert.ElementsMatch(t, []string{"created", "damaged", "deleted"}, p.listedKeys("n1", "changed_since="+since+"&changed_until="+until))
	p.undoJob(api.UndoRequest{Since: since, Until: until, Overwrite: true}) // the restore counts as a later write
	p.wantOnly(earlierValue, "good damaged deleted")
	p.wantOnly(noValue, "created")
	p.wantOnly(laterValue, "later")

	p.undoJob(api.UndoRequest{Since: since})
	p.wantOnly(earlierValue, "good damaged deleted")
	p.wantOnly(noValue, "created later")
}

func TestRestoredHistoryHasDeleteThatAReplicaHasMissed(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		p.do("drain n3")
		p.write("k", 2)
		p.write("k", 0)
		p.do("start n3", "wait 10s")
		saved, _ := p.backUp()
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "c"})
		assert.Equal(t, p.pastOf(p.apiTest, "b", "k"), p.pastOf(p.apiTest, "c", "k"))
	})
}

func TestBackupDoesNotVouchForHistoryThatWasBeingRestored(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		reserved := time.Now()
		p.ok("n1", "POST", "cluster/backup/history", `{"bucket":"b","id":1}`)
		p.afterPages = []func(){func() {
			p.ok("n1", "POST", "cluster/backup/history", `{"bucket":"b","id":1,"since":"`+p.times[0]+`"}`)
		}}
		saved, _ := p.backUp()
		assert.WithinRange(t, saved.Histories["b"].Since, reserved, time.Now())
	})
}

func TestCopyStartsItsOwnHistory(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		p.write("k", 2)
		engine := bulk.Engine{Client: p.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
		_, err := engine.NewCopy(bulk.CopyOptions{Source: "b", Target: "c"}).Run(t.Context())
		require.NoError(t, err)
		assert.Equal(t, []string{`{"v":2}`}, p.timeline("n2", "c/k", ""))
		p.wantPastRefused("c")
	})
}

func TestRestoredHistoryOutlivesTheSavedWindow(t *testing.T) {
	withPastBackups(t, `{"keep_history":"5m"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		p.write("k", 2)
		saved, _ := p.backUp()
		p.do("wait 10m")
		at := markTime()
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "c"})
		p.do("wait 3m")
		p.wantValue("n2", "kv/c/k?at="+at, `{"v":2}`)
		p.wantPastRefused("c")
	})
}

func TestRestoredHistoryCoversTheTimeOfTheRestore(t *testing.T) {
	withPastBackups(t, `{"keep_history":"10m"}`, func(t *testing.T, p *pastTest) {
		p.put("a/k", "1")
		p.write("k", 1)
		saved, _ := p.backUp()
		p.ok("n1", "DELETE", "buckets/b?drop=true", "")

		var beforeKeyWasRestored string
		p.restoreWithPause(saved, func() {
			time.Sleep(4 * time.Minute)
			beforeKeyWasRestored = markTime()
		})

		p.do("wait 9m")
		p.wantValue("n2", "kv/b/k?at="+beforeKeyWasRestored, `{"v":1}`)
	})
}

func TestHistoryIsRestoredOnlyWholeAndIntoUnusedBuckets(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		p.write("k", 2)
		saved, _ := p.backUp()

		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "narrow", Prefix: "k"})
		p.wantPastRefused("narrow")

		p.createBucket("used", `{"keep_history":"2h"}`)
		p.put("used/other", "1")
		p.ok("n1", "DELETE", "kv/used/other", "")
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "used"})
		p.wantPastRefused("used")
		assert.Len(t, p.timeline("n1", "used/k", ""), 1)
		p.wantBodyWith("buckets/used", `"keep_history":"2h"`)

		p.createBucket("provisioned", `{"keep_history":"2h"}`)
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "provisioned"})
		p.wantValue("n2", "kv/provisioned/k?at="+p.times[1], `{"v":1}`)

		// A run that meets a damaged file leaves the history closed to readers and other backups, until it is repeated.
		p.do("wait 2s")
		other, _ := p.backUp()
		path := "data/" + saved.Ranges[1].File.Name + ".zst"
		content := p.location.files[path]
		p.location.files[path] = []byte("damaged")
		_, err := p.restoreInto(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "resumed"})
		require.ErrorContains(t, err, "damaged (affects b)")
		p.wantPastRefused("resumed")
		p.location.files[path] = content
		p.mustRestore(p.apiTest, other, api.RestoreRequest{Bucket: "b", As: "resumed"})
		p.wantPastRefused("resumed")
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b", As: "resumed"})
		p.wantValue("n2", "kv/resumed/k?at="+p.times[1], `{"v":1}`)

		p.ok("n1", "DELETE", "kv/b/k?erase=true", "")
		p.mustRestore(p.apiTest, saved, api.RestoreRequest{Bucket: "b"})
		p.wantValue("n2", "kv/b/k?at="+p.times[1], "404 key_not_found")
	})
}

func TestBackupLeavesOutHistory(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		p.afterPages = []func(){func() { p.ok("n1", "PATCH", "buckets/b", `{"keep_history":null}`) }}
		ended, _ := p.backUp()
		assert.Empty(t, ended.Histories)
		assert.EqualValues(t, 1, ended.Keys)

		p.ok("n1", "PATCH", "buckets/b", `{"keep_history":"1h","backup":false}`)
		p.write("k", 2)
		_, values := p.backUp()
		assert.Empty(t, values)
	})
}

func TestHistoryEntriesAreOnlyForBackups(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"keep_history":"1h"}`)
		a.ok("n1", "PUT", "kv/b/k", "1")
		name := past.Name("k", past.ID{Kind: past.Created, Until: uint64(time.Now().UnixNano())})
		for _, request := range []string{
			"GET kv/~history.b/k", "PUT kv/~history.b/" + url.PathEscape(name), "DELETE kv/~history.b?prefix=k", "GET kv/~history.b?prefix=k",
			"GET kv/~history.none", "GET watch/~history.b", "GET export/~history.b", "POST import/~history.b",
			"GET buckets/~history.b", "DELETE buckets/~history.b?drop=true",
		} {
			method, path, _ := strings.Cut(request, " ")
			assert.Equal(t, 400, a.call("n1", method, path, "").Status, request)
		}

		wantRefused := func(operation, reason string) {
			t.Helper()
			body := "[" + strings.ReplaceAll(operation, "NAME", string(api.AppendKey(nil, name))) + "]"
			assert.Contains(t, a.ok("n1", "POST", "kv/~history.b", body).Body, reason)
		}
		const restore = `{"restore":NAME,"if_missing":true,"context":"none","values":[{"value":1}]}`
		wantRefused(restore, "is not being restored")
		a.ok("n1", "POST", "cluster/backup/history", `{"bucket":"b","id":1}`)
		wantRefused(restore, "the value is not a history entry")
		wantRefused(`{"get":"k"}`, "not the name of a history entry")
		wantRefused(`{"delete":NAME}`, "cannot be changed")
		wantRefused(`{"put":NAME,"value":1}`, "cannot be changed")
		assert.Equal(t, 409, a.call("n1", "POST", "cluster/backup/history", `{"bucket":"b","id":2}`).Status)
		assert.Equal(t, 409, a.call("n1", "POST", "cluster/backup/history", `{"bucket":"b","id":2,"since":"1999-01-01T00:00:00Z"}`).Status)

		for grant, wantListing := range map[string]int{"read *": 200, "write b": 403} {
			var user api.User
			a.decode(a.ok("n1", "POST", "users/"+grant[:4], `{"grants":["`+grant+`"]}`), &user)
			a.do("wait 2s")
			login := []string{"Authorization", "Bearer " + user.Password}
			assert.Equal(t, wantListing, a.call("n1", "GET", "kv/~history.b", "", login...).Status, grant)
			assert.Equal(t, 400, a.call("n1", "POST", "kv/~history.b", "[]", login...).Status, grant)
			assert.Equal(t, 403, a.call("n1", "POST", "cluster/backup/history", `{"bucket":"b","id":1}`, login...).Status, grant)
		}
	})
}

func TestDeleteDuringRestoreStaysInTheHistory(t *testing.T) {
	withPastBackups(t, `{"keep_history":"10m"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		saved, _ := p.backUp()
		p.ok("n1", "DELETE", "buckets/b?drop=true", "")
		p.restoreWithPause(saved, func() {
			p.wantValue("n2", "kv/b/k", `{"v":1}`)
			p.write("k", 0)
			time.Sleep(5 * time.Minute)
		})

		at := markTime()
		p.do("wait 7m") // the delete has left the window
		p.wantValue("n2", "kv/b/k?at="+at, "404 key_not_found")
	})
}

func TestEraseWaitsForTheRestoreOfAHistory(t *testing.T) {
	withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
		p.write("k", 1)
		saved, _ := p.backUp()
		p.ok("n1", "DELETE", "buckets/b?drop=true", "")
		p.restoreWithPause(saved, func() {
			assert.Contains(t, p.call("n2", "DELETE", "kv/b/k?erase=true", "").Detail, "is being restored")
			p.wantValue("n2", "kv/b/k", `{"v":1}`)
		})

		p.ok("n2", "DELETE", "kv/b/k?erase=true", "")
		assert.Empty(t, p.timeline("n1", "b/k", ""))
	})
}

func TestSecondRestoreKeepsDeletes(t *testing.T) {
	t.Parallel()
	for name, settings := range historyTypes {
		t.Run(name, func(t *testing.T) {
			withPastBackups(t, settings, func(t *testing.T, p *pastTest) {
				p.write("k", 1)
				p.write("k", 0)
				first, _ := p.backUp()
				target := &pastTest{backupTest: &backupTest{apiTest: p.target(), location: newSimLocation()}, times: p.times}
				p.mustRestore(target.apiTest, first, api.RestoreRequest{})
				target.write("k", 2)
				target.write("k", 3)

				second, _ := target.backUp()
				target.mustRestore(target.apiTest, second, api.RestoreRequest{Bucket: "b", As: "c"})
				assert.Equal(t, target.pastOf(target.apiTest, "b", "k"), target.pastOf(target.apiTest, "c", "k"))
			})
		})
	}
}

func TestOverwriteDuringRestoreKeepsTheSavedState(t *testing.T) {
	withPastBackups(t, `{"keep_history":"10m"}`, func(t *testing.T, p *pastTest) {
		p.put("a/k", "1")
		p.write("k", 1)
		saved, _ := p.backUp()
		p.ok("n1", "DELETE", "buckets/b?drop=true", "")

		var beforeKeyWasRestored string
		p.restoreWithPause(saved, func() {
			time.Sleep(4 * time.Minute)
			beforeKeyWasRestored = markTime()
			p.write("k", 2)
		})

		p.do("wait 9m")
		p.wantValue("n2", "kv/b/k?at="+beforeKeyWasRestored, `{"v":1}`)
	})
}

// readDamager is a transport that makes the reads that it selects invalid.
type readDamager struct {
	next    http.RoundTripper
	selects func(*http.Request) bool
}

func (d readDamager) RoundTrip(r *http.Request) (*http.Response, error) {
	if d.selects(r) {
		r = r.Clone(r.Context())
		r.URL.RawQuery += "&damaged=true"
	}
	return d.next.RoundTrip(r)
}

func TestHistoryStaysClosedIfAKeyCannotBeDated(t *testing.T) {
	t.Parallel()
	reads := map[string]func(*http.Request) bool{
		"current state": func(r *http.Request) bool { return r.URL.Path == "/v1/kv/c" },
		"history":       func(r *http.Request) bool { return r.URL.Query().Has("history") },
	}
	for name, isRead := range reads {
		t.Run(name, func(t *testing.T) {
			withPastBackups(t, `{"keep_history":"1h"}`, func(t *testing.T, p *pastTest) {
				p.write("k", 1)
				saved, _ := p.backUp()

				var isRestored atomic.Bool
				damager := readDamager{p.http.Transport, func(r *http.Request) bool { return isRestored.Load() && isRead(r) }}
				c, err := client.New(client.Config{Nodes: []string{p.s.hosts[0].ip}, Transport: damager})
				require.NoError(t, err)
				defer c.Close()
				engine := bulk.Engine{Client: c, Terms: bulk.APITerms}
				engine.Pace = func(context.Context, time.Duration) error {
					if !isRestored.Swap(true) {
						p.put("c/k", "2") // so that only its history has the time of the restore
					}
					return nil
				}
				request := api.RestoreRequest{Bucket: "b", As: "c"}
				restore, err := engine.NewRestore(p.location, saved, bulk.RestoreOptions{RestoreRequest: request})
				require.NoError(t, err)
				_, err = restore.Run(t.Context())
				assert.EqualError(t, err, "the history of 1 bucket could not be restored")
				p.wantPastRefused("c")

				p.mustRestore(p.apiTest, saved, request)
				p.wantValue("n2", "kv/c/k?at="+p.times[1], `{"v":1}`)
			})
		})
	}
}
