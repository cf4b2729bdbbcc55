package client

import (
	"io"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// Transact calls its function again only if no earlier attempt can commit.
func TestTransactAfterUnknownOutcome(t *testing.T) {
	type response struct {
		status int
		body   string
	}
	const rejected = `{"code":"precondition_failed","outcome":"not_applied","failed":[{"code":"precondition_failed","index":`
	var (
		committed = response{200, `{"revision":"9","results":[{"context":"9"},{"context":"none"}]}`}
		replayed  = response{200, `{"revision":"9","replayed":true}`}
		unknown   = response{504, `{"code":"quorum_timeout","outcome":"unknown"}`}
		contended = response{503, `{"code":"contention","outcome":"not_applied"}`}
		changed   = response{412, rejected + `0}]}`}
		created   = response{412, rejected + `1}]}`}
	)
	for name, test := range map[string]struct {
		commits     []response
		wantCalls   int
		wantKeys    int // distinct idempotency keys
		wantUnknown bool
	}{
		"conflict":                {[]response{created, committed}, 2, 2, false},
		"contention":              {[]response{contended, committed}, 1, 2, false},
		"replayed":                {[]response{unknown, contended, replayed}, 1, 1, false},
		"revision is gone":        {[]response{unknown, changed, committed}, 2, 2, false},
		"key can be absent again": {[]response{unknown, created}, 1, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var keys []string
			c := serve(t, func(w http.ResponseWriter, r *http.Request) {
				answer := response{200, `{"results":[{"context":"7","values":[{"value":1}]},{"context":"none","values":[]}]}`}
				if key := r.Header.Get(idempotencyKeyHeader); key != "" {
					answer = committed
					if len(keys) < len(test.commits) {
						answer = test.commits[len(keys)]
					}
					keys = append(keys, key)
				}
				w.WriteHeader(answer.status)
				io.WriteString(w, answer.body)
			})

			calls := 0
			err := c.Transact(t.Context(), []api.BucketKey{{Bucket: "b", Key: "present"}, {Bucket: "b", Key: "absent"}}, func(txn *Txn) error {
				calls++
				txn.Put("b", "present", []byte("2"))
				return nil
			})
			assert.Equal(t, test.wantCalls, calls, "calls of the function")
			assert.Len(t, keys, len(test.commits), "commits")
			assert.Len(t, slices.Compact(keys), test.wantKeys, "distinct idempotency keys")
			if !test.wantUnknown {
				assert.NoError(t, err)
				return
			}
			var e *Error
			require.ErrorAs(t, err, &e)
			assert.Equal(t, api.Unknown, e.Outcome)
		})
	}
}

// Neither another node nor another round may get a transaction whose key the cluster is about to forget.
func TestOldTransactionIsNotResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		slow := func(w http.ResponseWriter, r *http.Request) {
			assert.LessOrEqual(t, time.Since(start), api.TxnIdempotencyTTL/2)
			w.Header().Set("Retry-After", "296")
			time.Sleep(1500 * time.Millisecond)
			respond(504, problemUnknown)(w, r)
		}
		_, err := cluster(t, slow, slow).Commit(t.Context(), []api.TxnOperation{{Action: api.TxnDelete, Bucket: "b", Key: "k"}})
		var e *Error
		require.ErrorAs(t, err, &e)
		assert.Equal(t, api.Unknown, e.Outcome)
	})
}

func TestReplayedCommit(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"revision":"9","replayed":true}`) })
	operations := []api.TxnOperation{{Action: api.TxnPut}, {Action: api.TxnDelete}, {Action: api.TxnCheck, Context: "7"}}
	result, err := c.Commit(t.Context(), operations)
	require.NoError(t, err)
	assert.Equal(t, []api.TxnOperationResult{{Context: "9"}, {Context: NoContext}, {Context: "7"}}, result.Results)

	result, err = c.Commit(t.Context(), append(operations, api.TxnOperation{Action: api.TxnGet}))
	require.ErrorIs(t, err, ErrResultExpired, "a lost value must not look like a missing key")
	assert.Equal(t, "9", result.Revision)
}

func TestCommitRefusesOptions(t *testing.T) {
	c := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("got a request, want none") })
	for name, options := range map[string]Options{
		"R": {R: "one"}, "W": {W: "all"}, "DW": {DW: "0"}, "Sloppy": {Sloppy: new(true)}, "FullReceipt": {FullReceipt: true},
		"IfAbsent": {IfAbsent: true}, "IfMatch": {IfMatch: "7"}, "Context": {Context: "7"},
	} {
		_, err := c.With(options).Commit(t.Context(), []api.TxnOperation{{Action: api.TxnDelete, Bucket: "b", Key: "k"}})
		assert.ErrorContains(t, err, "Options."+name+":")
	}
}
