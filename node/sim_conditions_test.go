package node

import (
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// transferOfOne is the transaction of docs/guides/transactions.md, with the key "0" as the payer.
func transferOfOne(debit string, payee int, condition string) []api.TxnOperation {
	credit := []byte(`{"n":{"$add":1}}`)
	return []api.TxnOperation{
		{Action: api.TxnPatch, Bucket: "b", Key: "0", Value: api.Value{Data: []byte(debit)}, Context: condition},
		{Action: api.TxnPatch, Bucket: "b", Key: api.Key(strconv.Itoa(payee)), Value: api.Value{Data: credit}, Context: condition},
	}
}

const boundedDebit = `{"n":{"$add":-1,"$min":0}}`

func TestConditionalTransfersKeepTheirRate(t *testing.T) {
	const clients = 64
	const transfersEach = 3
	withDistantNodes(t, func(t *testing.T, a *apiTest) {
		c := a.client()
		a.ok("n1", http.MethodPut, "kv/b/0", fmt.Sprintf(`{"n":%d}`, 3*clients*transfersEach))
		measure := func(debit, condition string) float64 {
			start := time.Now()
			var group sync.WaitGroup
			for i := range clients {
				group.Go(func() {
					for range transfersEach {
						_, err := c.Prefer(i%3).Commit(t.Context(), transferOfOne(debit, 10+i, condition))
						assert.NoError(t, err)
					}
				})
			}
			group.Wait()
			return clients * transfersEach / time.Since(start).Seconds()
		}

		measure(boundedDebit, "") // creates the slots, which would slow down only the first measurement
		unconditional := measure(`{"n":{"$add":-1}}`, "")
		conditional := measure(boundedDebit, client.Exists)
		t.Logf("transfers per second: %.0f without conditions, %.0f with them", unconditional, conditional)
		assert.GreaterOrEqual(t, conditional, 0.8*unconditional)

		_, err := c.Commit(t.Context(), transferOfOne(boundedDebit, 10, client.Exists))
		assert.True(t, client.IsOutOfBounds(err), "the account must be empty now: %v", err)
	})
}

func TestBoundHoldsUnderConcurrency(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		c := a.client()
		a.ok("n1", http.MethodPut, "kv/b/0", `{"n":10}`)
		var sold atomic.Int64
		record := func(err error) {
			if err == nil {
				sold.Add(1)
				return
			}
			assert.True(t, client.IsOutOfBounds(err), "%v", err)
			assert.ErrorContains(t, err, `"n"`)
		}
		var group sync.WaitGroup
		for i := range 9 {
			group.Go(func() {
				_, err := c.Prefer(i%3).Patch(t.Context(), "b", "0", []byte(boundedDebit))
				record(err)
			})
			group.Go(func() {
				_, err := c.Prefer(i%3).Commit(t.Context(), transferOfOne(boundedDebit, 1+i, ""))
				record(err)
			})
		}
		group.Wait()
		assert.EqualValues(t, 10, sold.Load())

		calls := 0
		err := c.Transact(t.Context(), []api.BucketKey{{Bucket: "b", Key: "0"}}, func(txn *client.Txn) error {
			calls++
			require.Equal(t, 1, calls, "a violated bound must not be retried")
			txn.Patch("b", "0", []byte(boundedDebit))
			return nil
		})
		assert.True(t, client.IsOutOfBounds(err), "%v", err)
	})
}

func TestExistsIsRefusedWhereItCannotHold(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		a.createBucket("merged", `{"resolve":"merge"}`)
		for _, key := range []string{"kv/plain/k", "kv/merged/k"} {
			assert.Equal(t, http.StatusBadRequest, a.call("n1", http.MethodPut, key, "{}", "If-Match", "*").Status)
			assert.Equal(t, http.StatusBadRequest, a.call("n1", http.MethodPut, key+"?context=exists", "{}").Status)
		}
		assert.Equal(t, http.StatusBadRequest, a.call("n1", http.MethodGet, "kv/b/k?context=exists", "").Status)
	})
}

func TestMalformedPatchIsInvalidOnEveryRoute(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		const invalid = "400 invalid_argument not_applied"
		malformed := []string{`{"n":{"$add":9.99}}`, `{"n":{"$add":"1"}}`, `{"n":{"$add":9223372036854775808}}`, `{"n":{"$push":"a"}}`}
		for bucket, settings := range map[string]string{"documents": mergeSettings, "registers": linearizableSettings} {
			a.createBucket(bucket, settings)
			keys := "kv/" + bucket + "/"
			a.ok("n1", http.MethodPut, keys+"k", `{"n":1,"text":"a"}`)
			for _, patch := range malformed {
				for _, target := range []string{"k", "missing", "missing?context=exists"} {
					assert.Equal(t, invalid, a.call("n1", http.MethodPatch, keys+target, patch).summary(), "%s %s", keys+target, patch)
				}
				batch := `[{"patch":"missing","context":"exists","value":` + patch + `}]`
				assert.Contains(t, a.ok("n1", http.MethodPost, "kv/"+bucket, batch).Body, `"status":400`)
			}
			for _, patch := range []string{`{"text":{"$add":1}}`, `{"n":{"$add":9223372036854775807}}`} {
				assert.Equal(t, "409 conflict not_applied", a.call("n1", http.MethodPatch, keys+"k", patch).summary(), patch)
			}
		}
		for _, patch := range malformed {
			response := a.call("n1", http.MethodPost, "txn", `[{"bucket":"registers","patch":"missing","context":"exists","value":`+patch+`}]`)
			assert.Equal(t, invalid, response.summary(), patch)
			assert.Contains(t, response.Detail, `"n"`)
		}
	})
}

func TestSetPatchOfArrayConflictsOnEveryRoute(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		const (
			value    = `{"n":1,"tags":["go","db"]}`
			patch    = `{"n":2,"tags":{"db":null}}`
			conflict = "409 conflict not_applied"
		)
		for bucket, settings := range map[string]string{"documents": mergeSettings, "registers": linearizableSettings} {
			a.createBucket(bucket, settings)
			key := "kv/" + bucket + "/k"
			a.ok("n1", http.MethodPut, key, value)
			assert.Equal(t, conflict, a.call("n2", http.MethodPatch, key, patch).summary(), bucket)
			assert.Contains(t, a.ok("n2", http.MethodPost, "kv/"+bucket, `[{"patch":"k","value":`+patch+`}]`).Body, `"status":409`)
			assert.Contains(t, a.ok("n3", http.MethodGet, key, "").Body, value)
		}
		assert.Equal(t, conflict, a.call("n2", http.MethodPost, "txn", `[{"bucket":"registers","patch":"k","value":`+patch+`}]`).summary())
	})
}
