package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	earlierValue = `{"a":1,"n":5}`
	damagedValue = `{"b":2,"n":9}`
	laterValue   = `{"c":3}`
)

// writeKeys writes keys of the bucket b, or deletes them if value is noValue.
func (a *apiTest) writeKeys(value, keys string) {
	a.t.Helper()
	for key := range strings.FieldsSeq(keys) {
		if value == noValue {
			a.ok("n2", http.MethodDelete, "kv/b/"+key, "")
		} else {
			a.ok("n2", http.MethodPut, "kv/b/"+key, value)
		}
	}
}

// wantOnly checks that keys of the bucket b have a value, and no siblings.
func (a *apiTest) wantOnly(value, keys string) {
	a.t.Helper()
	for key := range strings.FieldsSeq(keys) {
		read := a.call("n3", http.MethodGet, "kv/b/"+key, "")
		assert.Equal(a.t, value, read.value(), key)
		assert.LessOrEqual(a.t, len(read.Values), 1, "siblings of %s", key)
	}
}

func (a *apiTest) undoJob(request api.UndoRequest) api.Job {
	a.t.Helper()
	return a.undoJobOf("n1", "b", request)
}

func (a *apiTest) undoJobOf(node, bucket string, request api.UndoRequest) (job api.Job) {
	a.t.Helper()
	body, err := json.Marshal(request)
	require.NoError(a.t, err)
	a.decode(a.ok(node, http.MethodPost, "undo/"+bucket+"?wait=20s", string(body)), &job)
	return job
}

func (a *apiTest) runUndo(c *client.Client, request api.UndoRequest) (bulk.UndoResult, error) {
	undo, err := bulk.Engine{Client: c, Terms: bulk.APITerms}.NewUndo(a.t.Context(), bulk.UndoOptions{UndoRequest: request, Bucket: "b"})
	require.NoError(a.t, err)
	return undo.Run(a.t.Context())
}

// beforeFirstWrite returns a client that calls hook in place of sending its first batch of writes.
func (a *apiTest) beforeFirstWrite(hook restoreHook) *client.Client {
	isFirst := true
	return clientWithRestoreHook(a, "n1", func(send func() (*http.Response, error)) (*http.Response, error) {
		if !isFirst {
			return send()
		}
		isFirst = false
		return hook(send)
	})
}

func TestUndoOfBadDeploy(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		a.writeKeys(earlierValue, "overwritten deleted rewritten redeleted revived untouched good-before good-after")
		a.ok("n1", http.MethodPut, "kv/b/expiring?ttl=2h", earlierValue)
		a.ok("n1", http.MethodPut, "kv/b/expired?ttl=20s", earlierValue)
		a.writeKeys(earlierValue, "shortened")
		a.writeKeys(laterValue, "good-before")
		expiring := decodeResponse[api.Object](t, a.ok("n1", http.MethodGet, "kv/b/expiring", "")).Values[0].Expires

		request := api.UndoRequest{Since: markTime()}
		a.writeKeys(damagedValue, "overwritten overwritten created rewritten redeleted expiring expired fleeting")
		a.writeKeys(noValue, "deleted revived fleeting")
		a.ok("n1", http.MethodPut, "kv/b/shortened?ttl=20s", damagedValue)
		request.Until = markTime()
		a.writeKeys(laterValue, "rewritten revived good-after good-new")
		a.writeKeys(noValue, "redeleted")
		a.do("wait 15m") // the tombstones are collected

		want := api.JobProgress{Keys: 10, Restored: 4, Deleted: 2, Unchanged: 1, Spared: 3}
		dryRun := request
		dryRun.DryRun = true
		job := a.undoJob(dryRun)
		assert.Equal(t, want, job.Progress)
		assert.ElementsMatch(t, []string{"b/overwritten", "b/deleted", "b/expiring", "b/shortened", "b/created", "b/expired"}, job.WouldRestore)
		assert.Zero(t, job.Reversal)
		a.wantOnly(damagedValue, "overwritten created")

		job = a.undoJob(request)
		assert.Equal(t, want, job.Progress)
		assert.ElementsMatch(t, []string{"b/rewritten", "b/redeleted", "b/revived"}, job.SparedKeys)
		wantRepaired := func() {
			a.wantOnly(earlierValue, "overwritten deleted expiring shortened untouched")
			a.wantOnly(noValue, "created expired fleeting redeleted")
			a.wantOnly(laterValue, "rewritten revived good-before good-after good-new")
		}
		wantRepaired()
		assert.Equal(t, expiring, decodeResponse[api.Object](t, a.ok("n1", http.MethodGet, "kv/b/expiring", "")).Values[0].Expires)
		assert.Equal(t, api.JobProgress{Keys: 10, Unchanged: 7, Spared: 3}, a.undoJob(request).Progress, "repeated")

		a.do("wait 15m")
		wantRepaired()
		reversal := a.undoJob(job.Reversal)
		assert.Equal(t, api.JobProgress{Keys: 6, Restored: 4, Deleted: 2}, reversal.Progress)
		a.wantOnly(damagedValue, "overwritten created expiring expired")
		a.wantOnly(noValue, "deleted shortened")
		a.undoJob(reversal.Reversal)
		wantRepaired()

		request.Overwrite = true
		request.Keys = []api.Key{"rewritten", "redeleted", "good-after", "rewritten"}
		assert.Equal(t, api.JobProgress{Keys: 3, Restored: 2, Unchanged: 1}, a.undoJob(request).Progress)
		a.wantOnly(earlierValue, "rewritten redeleted")
		a.wantOnly(laterValue, "good-after revived")
	})
}

func TestUndoSparesWritesAfterItsRead(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		a.writeKeys(earlierValue, "put delete revive flicker quiet")
		since := markTime()
		a.writeKeys(damagedValue, "put delete created quiet")
		a.writeKeys(noValue, "revive flicker")
		markTime()

		result, err := a.runUndo(a.beforeFirstWrite(func(send func() (*http.Response, error)) (*http.Response, error) {
			a.writeKeys(laterValue, "put created revive flicker")
			a.writeKeys(noValue, "delete flicker")
			return send()
		}), api.UndoRequest{Since: since})
		require.NoError(t, err)
		assert.Equal(t, bulk.WriteCounts{Written: 1, Bytes: int64(len(earlierValue)), Spared: 5}, result.Keys)
		a.wantOnly(laterValue, "put created revive")
		a.wantOnly(noValue, "delete flicker")
		a.wantOnly(earlierValue, "quiet")
	})
}

func TestUndoWithLostResponse(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		a.writeKeys(earlierValue, "kept deleted")
		since := markTime()
		a.writeKeys(damagedValue, "kept deleted created")
		markTime()

		result, err := a.runUndo(a.beforeFirstWrite(func(send func() (*http.Response, error)) (*http.Response, error) {
			response, err := send()
			require.NoError(t, err)
			require.NoError(t, response.Body.Close())
			markTime()
			a.writeKeys(noValue, "deleted")
			return nil, io.ErrUnexpectedEOF
		}), api.UndoRequest{Since: since})
		require.NoError(t, err)
		a.wantOnly(earlierValue, "kept")
		a.wantOnly(noValue, "deleted created")
		a.undoJob(result.Reversal)
		a.wantOnly(damagedValue, "kept created")
	})
}

func TestUndoOfSiblings(t *testing.T) {
	withBucket(t, historyTypes["siblings"], func(t *testing.T, a *apiTest) {
		beside := []string{"Rondo-Context", api.NoContext}
		a.writeKeys(earlierValue, "pair joined")
		a.ok("n1", http.MethodPut, "kv/b/pair", laterValue, beside...)
		stale := a.ok("n1", http.MethodPut, "kv/b/dropped", earlierValue).Context
		since := markTime()
		a.writeKeys(damagedValue, "pair joined dropped")
		until := markTime()
		a.ok("n1", http.MethodPut, "kv/b/joined", laterValue, beside...)
		a.ok("n1", http.MethodDelete, "kv/b/dropped", "", "Rondo-Context", stale)

		job := a.undoJob(api.UndoRequest{Since: since, Until: until})
		assert.ElementsMatch(t, []string{"b/joined", "b/dropped"}, job.SparedKeys)
		assert.Len(t, a.ok("n2", http.MethodGet, "kv/b/pair", "").Values, 2)
		a.undoJob(job.Reversal)
		a.wantOnly(damagedValue, "pair")
	})
}

func TestUndoOfCounters(t *testing.T) {
	withBucket(t, historyTypes["merge"], func(t *testing.T, a *apiTest) {
		add := func(patch string, keys ...string) {
			for _, key := range keys {
				for _, node := range []string{"n1", "n2"} {
					a.ok(node, http.MethodPatch, "kv/b/"+key, patch)
				}
			}
		}
		add(`{"n":{"$add":2}}`, "added", "deleted", "patched")
		since := markTime()
		add(`{"n":{"$add":100},"o":{"m":{"$add":1}}}`, "added", "deleted", "patched")
		a.writeKeys(noValue, "deleted")
		until := markTime()
		add(`{"p":1}`, "patched")

		assert.Equal(t, []string{"b/patched"}, a.undoJob(api.UndoRequest{Since: since, Until: until}).SparedKeys)
		a.wantOnly(`{"n":4}`, "added deleted")
		add(`{"n":{"$add":1}}`, "added", "deleted")
		a.wantOnly(`{"n":6}`, "added deleted")
	})
}

func TestUndoOfSeveralPages(t *testing.T) {
	withBucket(t, `{"keep_history":"1h"}`, func(t *testing.T, a *apiTest) {
		const count = api.MaxBatch + 50
		since := markTime()
		var lines strings.Builder
		for i := range count {
			fmt.Fprintf(&lines, `{"key":"in/%d","value":1}`+"\n", i)
		}
		a.ok("n1", http.MethodPost, "import/b", lines.String())
		a.writeKeys(laterValue, "out")
		markTime()
		assert.Len(t, a.undoJob(api.UndoRequest{Since: since, DryRun: true}).WouldRestore, 101)
		assert.EqualValues(t, count, a.undoJob(api.UndoRequest{Since: since, Prefix: "in/"}).Progress.Deleted)
		assert.Equal(t, []string{"out"}, a.listedKeys("n2", "limit=1000"))
	})
}

func TestUndoOfTable(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable)
		a.ok("n1", http.MethodPatch, "buckets/items", `{"keep_history":"1h"}`)
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"a"},"v":{"S":"good"}}`)
		since := markTime()
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"a"},"v":{"S":"bad"}}`)
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"b"},"v":{"S":"bad"}}`)
		markTime()

		a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"undoing"}`)
		a.ok("n1", http.MethodPost, "undo/items?wait=20s", `{"since":"`+since+`"}`)
		items := a.onTableOK("n2", "Scan", `"ConsistentRead":true`).Body
		assert.Contains(t, items, "good")
		assert.NotContains(t, items, "bad")
	})
}

func TestUndoWithGrantOnPrefix(t *testing.T) {
	withBucket(t, historyTypes["lww"], func(t *testing.T, a *apiTest) {
		var user struct{ Password string }
		a.decode(a.ok("n1", http.MethodPost, "users/app", `{"grants":["read b/own/","write b/own/"]}`), &user)
		c, err := client.New(client.Config{Nodes: []string{a.s.hosts[0].ip}, Transport: a.http.Transport, Password: user.Password, PlainHTTP: true})
		require.NoError(t, err)
		defer c.Close()
		since := markTime()
		a.writeKeys(damagedValue, "own/k other")
		markTime()

		_, err = a.runUndo(c, api.UndoRequest{Since: since, Keys: []api.Key{"other"}})
		assert.ErrorContains(t, err, "1 key could not be written")
		_, err = a.runUndo(c, api.UndoRequest{Since: since, Prefix: "own/"})
		require.NoError(t, err)
		a.wantOnly(noValue, "own/k")
		a.wantOnly(damagedValue, "other")
	})
}

func TestUndoOutsideHistory(t *testing.T) {
	withBucket(t, `{"keep_history":"1m"}`, func(t *testing.T, a *apiTest) {
		a.writeKeys(damagedValue, "k")
		markTime()
		start := a.bucketList("n1").Histories["b"].Since.Format(time.RFC3339Nano)
		assert.Equal(t, []string{"b/k"}, a.undoJob(api.UndoRequest{Since: start, DryRun: true}).WouldRestore)

		for _, path := range []string{"undo/b", "undo/other"} {
			assert.Contains(t, a.call("n1", http.MethodPost, path, `{"since":"2m"}`).Body, api.ReasonOutsideHistory)
		}
		for _, body := range []string{"", `{"since":"noon"}`, `{"since":"1s","until":"2s"}`, `{"since":"1s","keys":[]}`, `{"since":"1s","keys":["k"],"prefix":"k"}`} {
			assert.Equal(t, "invalid_argument", a.call("n1", http.MethodPost, "undo/b", body).Code, body)
		}
		assert.Contains(t, a.call("n1", http.MethodPost, "kv/other", `[{"delete":"k","if_unchanged":true,"context":"none"}]`).Body, "keep_history")

		options := bulk.UndoOptions{Bucket: "b", UndoRequest: api.UndoRequest{Since: start, Keys: []api.Key{"k"}}}
		undo, err := bulk.Engine{Client: a.client()}.NewUndo(t.Context(), options)
		require.NoError(t, err)
		a.do("wait 2m")
		_, err = undo.Run(t.Context())
		assert.ErrorContains(t, err, "the history no longer reaches back")
		a.wantOnly(damagedValue, "k")
	})
}

func TestUndoCommand(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.createBucket("b", historyTypes["lww"])
		a.writeKeys(earlierValue, "k later")
		a.do("wait 1m")
		a.writeKeys(damagedValue, "k later new")
		a.do("wait 20s")
		a.writeKeys(laterValue, "later")

		a.rondo(shell.ExitUsage, "--since is required", "undo", "b")
		a.rondo(shell.ExitFailure, "bucket b has no history before", "undo", "b", "--since", "2h")
		a.rondo(shell.ExitOK, "would revert b/k\nwould restore 1 key and delete 0,", "undo", "b", "--since", "30s", "--key", "k", "--dry-run")
		out := a.rondo(shell.ExitOK, "spared b/later\nrestored 1 key and deleted 1, 1 spared", "undo", "b", "--since", "30s", "--until", "10s")
		a.wantOnly(earlierValue, "k")

		reversal := regexp.MustCompile(`to undo this.* (--since \S+ --until \S+)`).FindStringSubmatch(out)
		require.NotNil(t, reversal, out)
		a.rondo(shell.ExitOK, "restored 2 keys", strings.Fields("undo b "+reversal[1])...)
		a.wantOnly(damagedValue, "k new")
	})
}

func TestRestoreDatesDeletesByHistory(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.createBucket("b", historyTypes["lww"])
		a.writeKeys(earlierValue, "early late")
		place := a.backUp()
		a.writeKeys(noValue, "early")
		a.do("wait 10s")
		since := markTime()
		a.writeKeys(noValue, "late")
		a.do("wait 5m")
		a.rondo(shell.ExitOK, "spared 1 key", "restore", place, "--changed-since", since)
		a.wantOnly(earlierValue, "late")
		a.wantOnly(noValue, "early")
	})
}

func TestUndoUpdatesIndexesAndWatches(t *testing.T) {
	withHistoryTypes(t, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPatch, "buckets/b", `{"index":["n"]}`)
		a.writeKeys(earlierValue, "k")
		a.do("wait 1m")
		since := markTime()
		a.writeKeys(damagedValue, "k new")
		markTime()

		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		watched := map[api.Key]string{}
		undo := func() { a.undoJob(api.UndoRequest{Since: since}) }
		for object, err := range a.client().WatchWithReady(ctx, "b", "", undo) {
			if ctx.Err() != nil {
				break
			}
			require.NoError(t, err)
			watched[object.Key] = noValue
			if len(object.Values) > 0 {
				watched[object.Key] = string(object.Values[0].Data)
			}
		}
		assert.Equal(t, map[api.Key]string{"k": earlierValue, "new": noValue}, watched)
		assert.Equal(t, []string{"k"}, a.listedKeys("n2", "by=n&is=5"))
		assert.Empty(t, a.listedKeys("n2", "by=n&is=9"))
	})
}

func TestUndoJobCanBeRepeatedAfterCrash(t *testing.T) {
	hangOnFirstNode := func(c *jobs.Config) {
		if c.Name == "n1" {
			c.Pace = func(ctx context.Context, _ time.Duration) error { return pacing.Sleep(ctx, time.Hour) }
		}
	}
	withJobs(t, hangOnFirstNode, func(t *testing.T, j *jobTest) {
		j.createBucket("b", historyTypes["siblings"])
		j.writeKeys(earlierValue, "k")
		j.do("wait 1m")
		j.writeKeys(damagedValue, "k")
		id := j.start("n1", "undo/b", `{"since":"10s"}`)
		j.do("wait 2s")
		j.writeKeys(laterValue, "good")
		j.do("crash n1")

		failure := j.await("n2", id, api.JobInterrupted).Error
		times := regexp.MustCompile(`"since" (\S+) and "until" (\S+)`).FindStringSubmatch(failure)
		require.NotNil(t, times, failure)
		id = j.start("n2", "undo/b", fmt.Sprintf(`{"since":%q,"until":%q}`, times[1], times[2]))
		assert.Equal(t, api.JobProgress{Keys: 1, Unchanged: 1}, j.await("n2", id, api.JobSucceeded).Progress)
		j.wantOnly(earlierValue, "k")
		j.wantOnly(laterValue, "good")
	})
}
