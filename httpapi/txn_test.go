package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Transact implements kv.Transactions. The fake has no transactions of its own; see TxnRules.
func (f *replica) Transact(_ context.Context, transaction txn.Request) (txn.Result, error) {
	return f.transact(transaction)
}

// ReadLog implements kv.Transactions. It has a put and a delete.
func (f *replica) ReadLog(context.Context, string, *budget.Grant) (txn.LogPage, error) {
	put := vclock.Object{Siblings: []vclock.Sibling{{Value: []byte("1"), ContentType: vclock.TypeJSON}}}
	writes := []txn.LoggedWrite{{Key: ring.NewKey("a", "put"), Object: put}, {Key: ring.NewKey("a", "deleted")}}
	return txn.LogPage{Transactions: [][]txn.LoggedWrite{writes}}, nil
}

// newTxnReplica returns a replica with the linearizable buckets a and b. It fails the test if a
// transaction reaches it.
func newTxnReplica(t *testing.T) *replica {
	f := newReplica(t)
	settings := request.DefaultBucket
	settings.Linearizable = true
	f.buckets["a"] = settings
	f.buckets["b"] = settings
	f.transact = func(txn.Request) (txn.Result, error) {
		t.Error("a transaction was started, want it to be refused before any lock")
		return txn.Result{}, request.Reject(api.CodeInternal, "unexpected")
	}
	return f
}

func postTxn(query, body string, header ...string) Request {
	return Request{Method: http.MethodPost, Target: api.TxnPath + query, Body: []byte(body), Header: header}
}

func decodeBody[T any](t *testing.T, response Response) (decoded T) {
	t.Helper()
	require.NoError(t, json.Unmarshal(response.Body, &decoded), "%s", response.Body)
	return decoded
}

// putMany returns the body of a transaction that gives count keys the same value.
func putMany(bucket string, count int, value string) string {
	var operations []string
	for i := range count {
		operations = append(operations, fmt.Sprintf(`{"bucket":%q,"put":"%d","value":%s}`, bucket, i, value))
	}
	return "[" + strings.Join(operations, ",") + "]"
}

func TestInvalidTxnLocksNothing(t *testing.T) {
	url, _ := serve(t, newTxnReplica(t), nil)
	c := newClient(t, []string{url}, DefaultMaxValue)

	for operation, want := range map[string]string{
		`null`:                                              "is not an operation",
		`17`:                                                "is not an operation",
		`{"get":"k"}`:                                       `needs a "bucket"`,
		`{"bucket":"a"}`:                                    "an operation has one of",
		`{"bucket":"a","bucket":"b","get":"k"}`:             "given twice",
		`{"bucket":"$txn-3","get":"k"}`:                     "names may contain only",
		`{"bucket":"plain","get":"k"}`:                      "linearizable",
		`{"bucket":"a","get":""}`:                           "a key must have",
		`{"bucket":"a","get":"first"}`:                      "operation 0 is on the same key",
		`{"bucket":"a","get":"k","delete":"k"}`:             "an operation has one of",
		`{"bucket":"a","get":"k","context":"1"}`:            `use "check"`,
		`{"bucket":"a","check":"k"}`:                        `needs a "context"`,
		`{"bucket":"a","delete":"k","context":""}`:          "empty",
		`{"bucket":"a","delete":"k","context":null}`:        "empty",
		`{"bucket":"a","delete":"k","context":"x"}`:         "malformed",
		`{"bucket":"a","delete":"k","contxt":"1"}`:          "supported fields: bucket, get",
		`{"bucket":"a","delete":"k","context":1}`:           "must be a string",
		`{"bucket":"a","delete":"k","ttl":"1h"}`:            `only a "put"`,
		`{"bucket":"a","restore":"k"}`:                      "unknown field",
		`{"bucket":"a","put":"k"}`:                          `"value"`,
		`{"bucket":"a","put":"k","value":1,"ttl":"soon"}`:   "ttl",
		`{"bucket":"a","patch":"k","value":[1]}`:            "JSON object",
		`{"bucket":"a","patch":"k","value":{"n":{"$x":1}}}`: "$x",
	} {
		p := decodeBody[api.Problem](t, c.want(400, postTxn("", `[{"bucket":"a","put":"first","value":1},`+operation+"]")))
		assert.Regexp(t, "^operation 1.*"+regexp.QuoteMeta(want), p.Detail, operation)
		assert.Equal(t, api.NotApplied, p.Outcome, operation)
		require.Len(t, p.Failed, 1, operation)
		assert.Equal(t, 1, p.Failed[0].Index, operation)
	}

	valid := putMany("a", 1, "1")
	for _, body := range []string{"", "{}", "[", "[]", " [ ] ", valid + valid} {
		c.refused(postTxn("", body), "send an array")
	}
	for _, header := range []string{"If-Match", "If-None-Match", "Rondo-Context", "Idempotent-Key"} {
		c.refused(postTxn("", valid, header, "1"), header)
	}
	c.refused(postTxn("", valid, "Idempotency-Key", ""), "is empty")
	c.refused(postTxn("?w=1", valid), "unknown parameter")
	c.refused(postTxn("", putMany("a", api.MaxTxnOperations+1, "1")), "at most 100")
	c.want(504, postTxn("?deadline=2000-01-01T00:00:00Z", valid))

	half := `"` + strings.Repeat("x", api.MaxTxnWriteBytes/2) + `"`
	assert.Contains(t, decodeBody[api.Problem](t, c.want(413, postTxn("", putMany("a", 2, half)))).Detail, "operation 1")
}

func TestTxnAuthorizesAndAuditsEachKey(t *testing.T) {
	f := newTxnReplica(t)
	password := f.addUser(t, "alice", time.Time{}, "write a/mine", "read b")
	started := make(chan txn.Request, 10)
	f.transact = func(transaction txn.Request) (txn.Result, error) {
		started <- transaction
		result := txn.Result{Operations: make([]txn.OperationResult, len(transaction.Operations))}
		if len(result.Operations) == 2 {
			result.Rejected = true
			result.Operations[1].Err = request.Reject(api.CodePreconditionFailed, "the key exists")
		}
		return result, nil
	}

	log := &lockedBuffer{}
	t.Run("requests", func(t *testing.T) { // the log is complete once the server has stopped
		url, _ := serve(t, f, func(c *Config) {
			c.Anonymous = 0
			c.Audit = AuditAll
			c.Logger = slog.New(slog.NewTextHandler(log, nil))
		})
		for others, want := range map[string]int{
			`{"bucket":"b","get":"read"},{"bucket":"b","check":"checked","context":"none"}`: 200,
			`{"bucket":"b","check":"taken","context":"none"}`:                               412,
			`{"bucket":"b","delete":"k"}`:                                                   403,
			`{"bucket":"a","check":"theirs","context":"none"}`:                              403,
			`{"bucket":"plain","get":"k"}`:                                                  403, // a 400 would reveal its settings
		} {
			r, err := http.NewRequest(http.MethodPost, url+api.TxnPath, strings.NewReader(`[{"bucket":"a","put":"mine","value":"secret"},`+others+"]"))
			require.NoError(t, err)
			r.SetBasicAuth("alice", password)
			response, body := send(t, r)
			assert.Equal(t, want, response.StatusCode, "%s: %s", others, body)
		}
	})

	require.Len(t, started, 2, "transactions that were started")
	assert.NotNil(t, (<-started).Memory)
	assert.ElementsMatch(t, []string{
		"bucket=a key=mine outcome=ok",
		"bucket=b key=read outcome=ok",
		"bucket=b key=checked outcome=ok",
		"bucket=a key=mine outcome=precondition_failed",
		"bucket=b key=taken outcome=precondition_failed",
		"bucket=b key=k outcome=permission_denied",
		"bucket=a key=theirs outcome=permission_denied",
		"bucket=plain key=k outcome=permission_denied",
	}, regexp.MustCompile(`bucket=\S+ key=\S+ outcome=\w+`).FindAllString(log.String(), -1))
	assert.NotContains(t, log.String(), "secret")
}

func TestExplainShowsLock(t *testing.T) {
	since := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	now := uint64(since.UnixNano())
	lock := register.Lock{Txn: register.TxnID{N: 3, Slot: "slot", Revision: 7}, Since: now}
	locked, err := register.ApplyStep(vclock.Object{}, 1, now, 0, register.Step{Lock: lock})
	require.NoError(t, err)

	f := newTxnReplica(t)
	explanation, err := f.Explain(t.Context(), ring.NewKey("a", "k"), nil)
	require.NoError(t, err)
	explanation.Replicas[0].Object = locked
	f.explain = func(context.Context, ring.Key) (quorum.Explanation, error) { return explanation, nil }
	url, _ := serve(t, f, nil)

	got := decodeBody[api.Explanation](t, newClient(t, []string{url}, DefaultMaxValue).want(200, get("/v1/explain/a/k")))
	assert.Equal(t, &api.TxnLock{Transaction: "slot@7", Since: since}, got.Replicas[0].Lock)
}

// TxnRules is like Rules, for transactions. It needs real nodes.
func TxnRules(t *testing.T, nodes []string) {
	c := newClient(t, nodes, DefaultMaxValue)
	t.Run("results", func(t *testing.T) { testTxnResults(c.with(t)) })
	t.Run("rejections", func(t *testing.T) { testTxnRejections(c.with(t)) })
	t.Run("pipelined", func(t *testing.T) {
		c := c.withPipelines(t)
		c.want(400, postTxn("", "[]"))
		assert.Equal(t, 1, *c.pipelined, "pipelined requests")
		testTxnResults(c)
	})
}

// txnBucket creates a linearizable bucket.
func (c *client) txnBucket() string {
	name := fresh("txn")
	c.want(200, put("/v1/buckets/"+name, `{"consistency":"linearizable"}`))
	return name
}

func testTxnResults(c *client) {
	t := c.t
	bucket := c.txnBucket()
	first := decodeBody[api.TxnResult](t, c.want(200, postTxn("?timeout=1m", putMany(bucket, api.MaxTxnOperations, `{"n": 1}`))))
	require.Len(t, first.Results, api.MaxTxnOperations)
	assert.Equal(t, api.TxnOperationResult{Context: first.Revision}, first.Results[0])

	mixed := postTxn("?return=value", fmt.Sprintf(`[
		{"bucket":%[1]q,"patch":"0","value":{"n":{"$add":2}},"context":%[3]q},
		{"bucket":%[1]q,"delete":"1"},
		{"bucket":%[1]q,"check":"2","context":%[3]q},
		{"bucket":%[1]q,"get":"3"},
		{"bucket":%[1]q,"get":"missing"},
		{"bucket":%[2]q,"put":"0","base64":"/w==","ttl":"1h","context":"none"}]`,
		bucket, c.txnBucket(), first.Revision), "Idempotency-Key", "order of "+bucket)
	second := decodeBody[api.TxnResult](t, c.want(200, mixed))
	var got []string
	for _, result := range second.Results {
		text := result.Context
		for _, value := range result.Values {
			text += " " + string(value.Data)
		}
		got = append(got, text)
	}
	require.Equal(t, []string{second.Revision + ` {"n":3}`, "none", first.Revision, first.Revision + ` {"n": 1}`, "none", second.Revision + " \xff"}, got)
	assert.NotZero(t, second.Results[5].Values[0].Expires)
	assert.Equal(t, 6, second.Receipt.Keys)

	replayed := decodeBody[api.TxnResult](t, c.want(200, mixed))
	assert.Equal(t, api.TxnResult{Revision: second.Revision, Replayed: true, Receipt: replayed.Receipt}, replayed)
	c.holds("/v1/kv/"+bucket+"/0", `{"n":3}`)
	c.want(404, get("/v1/kv/"+bucket+"/1"))

	read := decodeBody[api.TxnResult](t, c.want(200, postTxn("", fmt.Sprintf(`[{"bucket":%q,"get":"0"}]`, bucket))))
	assert.Empty(t, read.Revision)
	assert.Zero(t, read.Receipt.Attempts)
}

func testTxnRejections(c *client) {
	t := c.t
	bucket := c.txnBucket()
	revision := decodeBody[api.TxnResult](t, c.want(200, postTxn("", putMany(bucket, 4, "1")))).Revision

	p := decodeBody[api.Problem](t, c.want(412, postTxn("", fmt.Sprintf(`[
		{"bucket":%[1]q,"put":"0","value":2},
		{"bucket":%[1]q,"check":"1","context":"none"},
		{"bucket":%[1]q,"delete":"2","context":"7"},
		{"bucket":%[1]q,"put":"missing","value":2,"context":"7"},
		{"bucket":%[1]q,"patch":"3","value":{"n":1}}]`, bucket))))
	assert.Equal(t, api.NotApplied, p.Outcome)
	require.Len(t, p.Failed, 4)
	assert.Equal(t, []api.FailedOperation{
		{Index: 1, Code: api.CodePreconditionFailed, Detail: "the key exists", Context: revision},
		{Index: 2, Code: api.CodePreconditionFailed, Detail: "the key has changed since revision 7", Context: revision},
		{Index: 3, Code: api.CodePreconditionFailed, Detail: "the key does not exist", Context: api.NoContext},
		{Index: 4, Code: api.CodeConflict, Detail: p.Failed[3].Detail},
	}, p.Failed)

	c.want(200, put("/v1/cluster/read-only", `{"reason":"maintenance"}`))
	defer c.want(200, del("/v1/cluster/read-only"))
	c.want(409, postTxn("", putMany(bucket, 1, "2")))
	c.want(200, postTxn("", fmt.Sprintf(`[{"bucket":%[1]q,"check":"0","context":%[2]q},{"bucket":%[1]q,"get":"new"}]`, bucket, revision)))
	c.want(412, postTxn("", fmt.Sprintf(`[{"bucket":%q,"check":"0","context":"none"}]`, bucket)))
}
