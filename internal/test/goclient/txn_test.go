package goclient

import (
	"crypto/rand"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

func newLinearizableBucket(t *testing.T) (rondo *client.Client, bucket string) {
	rondo, err := client.New(client.Config{Nodes: nodes})
	require.NoError(t, err)
	t.Cleanup(rondo.Close)
	bucket = rand.Text()
	create := client.Request{Method: http.MethodPut, Path: "/v1/buckets/" + bucket, Body: []byte(`{"consistency":"linearizable"}`)}
	require.NoError(t, rondo.Do(t.Context(), create, nil))
	return rondo, bucket
}

// A change of a key that was only read is a conflict too, which prevents write skew.
func TestTransactRetriesAfterConflict(t *testing.T) {
	rondo, bucket := newLinearizableBucket(t)
	ctx := t.Context()
	concurrentWrites := []string{"created", "changed\xff"}
	var seen []string
	err := rondo.With(client.Options{TTL: time.Hour}).Transact(ctx, []api.BucketKey{{Bucket: bucket, Key: "source"}}, func(txn *client.Txn) error {
		source, _ := txn.Get(bucket, "source")
		txn.Put(bucket, "copy", source.Data)
		seen = append(seen, string(source.Data))
		if len(seen) > len(concurrentWrites) {
			return nil
		}
		_, err := rondo.Put(ctx, bucket, "source", []byte(concurrentWrites[len(seen)-1]))
		return err
	})
	require.NoError(t, err)
	assert.Equal(t, []string{"", "created", "changed\xff"}, seen)

	copied, err := rondo.Get(ctx, bucket, "copy")
	require.NoError(t, err)
	require.Len(t, copied.Values, 1)
	assert.Equal(t, "changed\xff", string(copied.Values[0].Data))
	assert.NotZero(t, copied.Values[0].Expires)
}

// The same key, which need not be UTF-8, fits both Commit and Transact.
func TestTransactReadsBinaryKey(t *testing.T) {
	rondo, bucket := newLinearizableBucket(t)
	key := api.Key("k\xff")
	put := api.TxnOperation{Action: api.TxnPut, Bucket: bucket, Key: key, Value: api.Value{Data: []byte("1")}}
	_, err := rondo.Commit(t.Context(), []api.TxnOperation{put})
	require.NoError(t, err)

	err = rondo.Transact(t.Context(), []api.BucketKey{{Bucket: bucket, Key: key}}, func(txn *client.Txn) error {
		value, _ := txn.Get(bucket, string(key))
		assert.Equal(t, "1", string(value.Data))
		return nil
	})
	require.NoError(t, err)
}

func TestFailedTransactWritesNothing(t *testing.T) {
	rondo, bucket := newLinearizableBucket(t)
	for want, test := range map[string]struct {
		then func(*client.Txn)
		err  error
	}{
		"no funds":          {then: func(*client.Txn) {}, err: errors.New("no funds")},
		"was not read":      {then: func(txn *client.Txn) { txn.Get(bucket, "other") }},
		"read after it was": {then: func(txn *client.Txn) { txn.Get(bucket, "k") }},
		"written twice":     {then: func(txn *client.Txn) { txn.Put(bucket, "k", nil) }},
		"a patch must be":   {then: func(txn *client.Txn) { txn.Patch(bucket, "other", []byte(`{}},{"bucket":"b"`)) }},
	} {
		err := rondo.Transact(t.Context(), []api.BucketKey{{Bucket: bucket, Key: "k"}}, func(txn *client.Txn) error {
			txn.Put(bucket, "k", []byte("1"))
			test.then(txn)
			return test.err
		})
		assert.ErrorContains(t, err, want)
	}
	read, err := rondo.Get(t.Context(), bucket, "k")
	require.NoError(t, err)
	assert.Empty(t, read.Values)
}

func TestTxnInSession(t *testing.T) {
	rondo, bucket := newLinearizableBucket(t)
	ctx := t.Context()
	session := rondo.Session()
	remove := func(txn *client.Txn) error {
		txn.Delete(bucket, "k")
		return nil
	}
	_, err := session.Put(ctx, bucket, "k", nil)
	require.NoError(t, err)
	require.NoError(t, session.Transact(ctx, nil, remove))
	_, err = session.Put(ctx, bucket, "k", nil)
	require.NoError(t, err, "the session must know of its own delete")

	_, err = rondo.Put(ctx, bucket, "k", nil)
	require.NoError(t, err)
	assert.ErrorContains(t, session.Transact(ctx, nil, remove), string(api.CodePreconditionFailed))
}
