//go:build generated

package client

import (
	"context"
	"encoding/json"
	"flag"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"
)

var nodeURL = flag.String("node", "", "URL of a node of a new cluster of three")

// patience is the timeout of requests. It is generous, because the system tests share the processors.
var patience = new("60s")

func connect(t *testing.T, options ...ClientOption) *ClientWithResponses {
	t.Helper()
	return must(NewClientWithResponses(*nodeURL, options...))(t)
}

func withUser(name, password string) ClientOption {
	return WithRequestEditorFn(func(_ context.Context, r *http.Request) error {
		r.SetBasicAuth(name, password)
		return nil
	})
}

// must takes the results of a call. The function that it returns ends the test if the call has failed.
func must[T any](result T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
}

// response is implemented by the generated response type of each operation.
type response interface {
	StatusCode() int
	GetBody() []byte
}

// expect is like must, but also checks the status of the response.
func expect[R response](result R, err error) func(t *testing.T, status int) R {
	return func(t *testing.T, status int) R {
		t.Helper()
		if got := must(result, err)(t).StatusCode(); got != status {
			t.Fatalf("got %d %s, want %d", got, result.GetBody(), status)
		}
		return result
	}
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// lastLine decodes a stream of JSON lines, which the methods that end in WithResponse cannot do.
func lastLine[Line any](t *testing.T, stream *http.Response) (line Line) {
	t.Helper()
	defer stream.Body.Close()
	equal(t, "status", stream.StatusCode, 200)
	for decoder := json.NewDecoder(stream.Body); decoder.More(); {
		if err := decoder.Decode(&line); err != nil {
			t.Fatal(err)
		}
	}
	return line
}

func textKey(t *testing.T, name string) *Key {
	t.Helper()
	var key Key
	return must(&key, key.FromTextKey(name))(t)
}

func put(t *testing.T, bucket, key, document string, params PutParams) *WriteResult {
	t.Helper()
	params.Timeout = patience
	return expect(connect(t).PutWithBodyWithResponse(t.Context(), bucket, key, &params, "application/json", strings.NewReader(document)))(t, 200).JSON200
}

func get(t *testing.T, bucket, key string, status int) *GetResponse {
	t.Helper()
	return expect(connect(t).GetWithResponse(t.Context(), bucket, key, &GetParams{Timeout: patience}))(t, status)
}

func configureBucket(t *testing.T, bucket string, settings BucketChange) *Bucket {
	t.Helper()
	return expect(connect(t).PutBucketWithResponse(t.Context(), bucket, &PutBucketParams{Timeout: patience}, settings))(t, 200).JSON200
}

func TestPutGetDelete(t *testing.T) {
	const key = "eu/alice & bob?"
	deadline := time.Now().Add(time.Hour).In(time.FixedZone("", 2*60*60))
	written := put(t, "carts", key, `{"items":3}`, PutParams{W: new(PutParamsW("all")), Ttl: new("7d"), Deadline: &deadline, Pretty: new(true)})
	equal(t, "acknowledgments", written.Receipt.Acked, 3)

	read := get(t, "carts", key, 200).JSON200
	version := read.Values[0]
	equal(t, "key", must(read.Key.AsTextKey())(t), key)
	equal[any](t, "value", version.Value, map[string]any{"items": 3.0})
	equal(t, "TTL", version.Expires.Sub(version.Modified).Round(time.Hour), 7*24*time.Hour)

	expect(connect(t).DeleteWithResponse(t.Context(), "carts", key, &DeleteParams{RondoContext: &read.Context, Timeout: patience}))(t, 200)
	equal(t, "code", get(t, "carts", key, 404).ApplicationproblemJSON404.Code, "key_not_found")
}

func TestRawValues(t *testing.T) {
	c := connect(t)
	for contentType, value := range map[string]string{"application/json": "[1, 2]", "image/png": "\x89PNG\x00"} {
		expect(c.PutWithBodyWithResponse(t.Context(), "raw", contentType, &PutParams{Timeout: patience}, contentType, strings.NewReader(value)))(t, 200)

		// GetWithResponse would decode a JSON value as if it were the usual response.
		raw := must(c.Get(t.Context(), "raw", contentType, &GetParams{Raw: new(true), Timeout: patience}))(t)
		defer raw.Body.Close()
		equal(t, "body", string(must(io.ReadAll(raw.Body))(t)), value)
		equal(t, "content type", raw.Header.Get("Content-Type"), contentType)
	}
}

func TestHistory(t *testing.T) {
	c := connect(t)
	configureBucket(t, "past", BucketChange{KeepHistory: new("1h")})
	put(t, "past", "k", `"tea"`, PutParams{})
	put(t, "past", "k", `"milk"`, PutParams{})

	// As with raw=true, the body is not the usual response.
	history := lastLine[KeyHistory](t, must(c.Get(t.Context(), "past", "k", &GetParams{History: new(true), Timeout: patience}))(t))
	equal(t, "versions", len(history.Versions), 2)
	read := expect(c.GetWithResponse(t.Context(), "past", "k", &GetParams{At: &history.Versions[1].Modified, Timeout: patience}))(t, 200).JSON200
	equal[any](t, "earlier value", read.Values[0].Value, "tea")
}

func TestSiblings(t *testing.T) {
	put(t, "siblings", "k", `"tea"`, PutParams{RondoContext: new("none")})
	put(t, "siblings", "k", `"milk"`, PutParams{RondoContext: new("none")})
	read := get(t, "siblings", "k", 200).JSON200
	equal(t, "siblings", len(read.Values), 2)
	expect(connect(t).GetWithResponse(t.Context(), "siblings", "k", &GetParams{Raw: new(true), Timeout: patience}))(t, 409)

	put(t, "siblings", "k", `"tea with milk"`, PutParams{RondoContext: &read.Context})
	equal(t, "versions after the merge", len(get(t, "siblings", "k", 200).JSON200.Values), 1)
}

func TestPatch(t *testing.T) {
	configureBucket(t, "pages", BucketChange{Resolve: new(BucketChangeResolve("merge"))})
	put(t, "pages", "home", `{"visits":1,"draft":true}`, PutParams{})

	patch := PatchJSONRequestBody{"visits": map[string]int{"$add": 2}, "draft": nil}
	params := &PatchParams{Return: new(PatchParamsReturn("value")), Timeout: patience}
	written := expect(connect(t).PatchWithResponse(t.Context(), "pages", "home", params, patch))(t, 200).JSON200
	equal[any](t, "value", (*written.Values)[0].Value, map[string]any{"visits": 3.0})
}

func TestListAndDeleteByPrefix(t *testing.T) {
	c := connect(t)
	put(t, "listed", "a/1", "1", PutParams{})
	put(t, "listed", "b/1", "2", PutParams{})

	page := expect(c.ListWithResponse(t.Context(), "listed", &ListParams{Prefix: new("b/"), Values: new(true), Timeout: patience}))(t, 200).JSON200
	equal(t, "keys with the prefix", len(*page.Keys), 1)
	equal[any](t, "value", must((*page.Keys)[0].AsPageEntry())(t).Values[0].Value, 2.0)

	counted := expect(c.ListWithResponse(t.Context(), "listed", &ListParams{Count: new(true), Timeout: patience}))(t, 200).JSON200
	equal(t, "count", *counted.Count, 2)

	progress := lastLine[BulkDeleteProgress](t, must(c.BulkDelete(t.Context(), "listed", &BulkDeleteParams{Prefix: new("b/")}))(t))
	equal(t, "deleted keys", progress.Deleted, 1)

	var names []string
	params := &ListParams{Limit: new(1), Timeout: patience}
	for more := true; more; more = params.Cursor != nil {
		page := expect(c.ListWithResponse(t.Context(), "listed", params))(t, 200).JSON200
		for _, entry := range *page.Keys {
			key := must(entry.AsKey())(t)
			names = append(names, must(key.AsTextKey())(t))
		}
		params.Cursor = page.Cursor
	}
	equal(t, "remaining keys", names, []string{"a/1"})
}

func TestBatch(t *testing.T) {
	put(t, "batch", "read", "1", PutParams{})
	put(t, "batch", "deleted", "2", PutParams{})
	results := expect(connect(t).BatchWithResponse(t.Context(), "batch", &BatchParams{Timeout: patience}, []BatchOperation{
		{Get: textKey(t, "read")},
		{Get: textKey(t, "missing")},
		{Put: textKey(t, "json"), Value: []int{3}, Ttl: new("1d")},
		{Put: textKey(t, "binary"), Base64: &[]byte{0xff}},
		{Delete: textKey(t, "deleted")},
	}))(t, 200).JSON200.Results

	read := must(results[0].AsBatchReadResult())(t)
	equal(t, "status of the get", read.Status, 200)
	equal[any](t, "value", read.Values[0].Value, 1.0)
	equal(t, "code", must(results[1].AsProblem())(t).Code, "key_not_found")
	for _, result := range results[2:] {
		equal(t, "status of a write", must(result.AsBatchWriteResult())(t).Status, 200)
	}

	equal[any](t, "JSON value", get(t, "batch", "json", 200).JSON200.Values[0].Value, []any{3.0})
	equal(t, "binary value", *get(t, "batch", "binary", 200).JSON200.Values[0].Base64, []byte{0xff})
	get(t, "batch", "deleted", 404)
}

func TestErrors(t *testing.T) {
	c := connect(t)
	invalid := expect(c.GetWithResponse(t.Context(), "errors", "k", &GetParams{Timeout: new("soon")}))(t, 400)
	equal(t, "code", invalid.ApplicationproblemJSON400.Code, "invalid_argument")

	late := expect(c.DeleteWithResponse(t.Context(), "errors", "k", &DeleteParams{Deadline: new(time.Now().Add(-time.Hour))}))(t, 504)
	equal(t, "outcome", *late.ApplicationproblemJSON504.Outcome, "not_applied")

	configureBucket(t, "locks", BucketChange{Consistency: new(BucketChangeConsistency("linearizable"))})
	written := put(t, "locks", "k", "1", PutParams{IfNoneMatch: new(PutParamsIfNoneMatch("*"))})
	stale := expect(c.DeleteWithResponse(t.Context(), "locks", "k", &DeleteParams{IfMatch: new("1"), Timeout: patience}))(t, 412)
	equal(t, "current revision", *stale.ApplicationproblemJSON412.Context, written.Context)
}

func TestUsers(t *testing.T) {
	admin := connect(t)
	grants := []string{"read carts"}
	added := expect(admin.AddUserWithResponse(t.Context(), "alice", &AddUserParams{Timeout: patience}, UserChange{Grants: grants}))(t, 200).JSON200
	expect(admin.NewPasswordWithResponse(t.Context(), "alice", &NewPasswordParams{Timeout: patience}, NewPassword{Keep: new("7d")}))(t, 200)

	alice := connect(t, withUser("alice", *added.Password))
	equal(t, "grants", expect(alice.WhoAmIWithResponse(t.Context(), nil))(t, 200).JSON200.Grants, grants)
	denied := expect(alice.ListUsersWithResponse(t.Context(), nil))(t, 403)
	equal(t, "code", denied.ApplicationproblemJSONDefault.Code, "permission_denied")

	expect(admin.RemoveUserWithResponse(t.Context(), "alice", &RemoveUserParams{Timeout: patience}))(t, 200)
	removed := expect(alice.WhoAmIWithResponse(t.Context(), nil))(t, 401)
	equal(t, "code", removed.ApplicationproblemJSONDefault.Code, "unauthenticated")
}

func TestBuckets(t *testing.T) {
	equal(t, "TTL", configureBucket(t, "sessions", BucketChange{Ttl: new("2d")}).Ttl, "48h")
	put(t, "sessions", "k", "1", PutParams{})

	c := connect(t)
	expect(c.ListBucketsWithResponse(t.Context(), nil))(t, 200)
	expect(c.DeleteBucketWithResponse(t.Context(), "sessions", &DeleteBucketParams{Drop: true, Timeout: patience}))(t, 200)
	get(t, "sessions", "k", 404)
}

// The client returns an error for a response that does not fit its types, so a status of 200 also
// shows that the response was decoded.
func TestAdministration(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	equal(t, "members", expect(c.ClusterHealthWithResponse(ctx, nil))(t, 200).JSON200.Members, 3)
	expect(c.ClusterWithResponse(ctx, nil))(t, 200)
	expect(c.NodeWithResponse(ctx, &NodeParams{Merkle: new(true)}))(t, 200)
	expect(c.RingWithResponse(ctx, nil))(t, 200)
	expect(c.HistoryWithResponse(ctx, &HistoryParams{Span: new("1d")}))(t, 200)
	expect(c.EventsWithResponse(ctx, &EventsParams{Span: new("1w")}))(t, 200)
	expect(c.AdviceWithResponse(ctx, nil))(t, 200)
	expect(c.TombstonesWithResponse(ctx, nil))(t, 200)
	expect(c.ExplainWithResponse(ctx, "pages", "home", &ExplainParams{Timeout: patience}))(t, 200)
	expect(c.PauseHintsWithResponse(ctx, nil, HintsChange{Paused: false}))(t, 200)

	repair := lastLine[RepairProgress](t, must(c.Repair(ctx, &RepairParams{Partition: new(0)}))(t))
	equal(t, "the repair is done", *repair.Done, true)

	change := RingChange{Remove: &[]string{"n3"}, DryRun: new(true)}
	expect(c.ChangeRingWithResponse(ctx, &ChangeRingParams{Timeout: patience}, change))(t, 200)
}
