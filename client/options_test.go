package client

import (
	"encoding/json"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func TestUnsupportedOptionsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		calls := map[string]func(*Client) error{
			"Batch":   func(c *Client) error { return batchOf(api.Operation{Key: "k"})(ctx, c) },
			"GetAll":  func(c *Client) error { return firstError(c.GetAll(ctx, "b", []string{"k"})) },
			"List":    func(c *Client) error { return firstError(c.List(ctx, "b", "")) },
			"Group":   func(c *Client) error { return firstError(c.Group(ctx, "b", "g/", Range{})) },
			"Watch":   func(c *Client) error { return firstError(c.Watch(ctx, "b", "")) },
			"History": func(c *Client) error { return firstError(c.History(ctx, "b", "k")) },
			"Commit": func(c *Client) error {
				_, err := c.Commit(ctx, nil)
				return err
			},
			"Lock": func(c *Client) error {
				_, err := c.Lock(ctx, "b", "k", nil)
				return err
			},
			"Get": func(c *Client) error {
				_, err := c.Get(ctx, "b", "k")
				return err
			},
			"Delete": func(c *Client) error {
				_, err := c.Delete(ctx, "b", "k")
				return err
			},
			"Update": func(c *Client) error {
				_, err := c.Update(ctx, "b", "k", nil)
				return err
			},
		}
		c := cluster(t, func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") })
		for option, test := range map[string]struct {
			options Options
			calls   string
		}{
			"IfAbsent":    {Options{IfAbsent: true}, "Batch GetAll List Group Watch Lock Update"},
			"IfMatch":     {Options{IfMatch: "1"}, "Batch GetAll List Group Watch Lock Update"},
			"Context":     {Options{Context: "1"}, "Batch GetAll List Group Watch Lock"},
			"ReturnValue": {Options{ReturnValue: true}, "Batch GetAll List Group Watch Lock"},
			"Once":        {Options{Once: true}, "Batch GetAll List Group Watch"},
			"FullReceipt": {Options{FullReceipt: true}, "List Group Watch Lock"},
			"R":           {Options{R: "one"}, ""},
			"Sloppy":      {Options{Sloppy: new(true)}, "Watch"},
			"TTL":         {Options{TTL: -1}, "Lock"},
			"Where":       {Options{Where: `{"a":1}`}, "Get Delete Batch GetAll Watch Lock Update"},
			"At":          {Options{At: time.Now()}, "Delete Watch Lock Update Commit History"},
			"Fields":      {Options{Fields: "a"}, "Delete Batch List Watch Lock Update"},
		} {
			for call := range strings.FieldsSeq(test.calls) {
				err := calls[call](c.With(test.options))
				assert.ErrorContains(t, err, "Options."+option, "%s with %s", call, option)
			}
		}
	})
}

func firstError[T any](seq iter.Seq2[T, error]) error {
	for _, err := range seq {
		return err
	}
	return nil
}

func TestOptionsReachBatchesAndListings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []api.Operation
		var query url.Values
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			query = r.URL.Query()
			_ = json.NewDecoder(r.Body).Decode(&sent)
			io.WriteString(w, `{"results":[{},{},{}]}`)
		}).With(Options{TTL: time.Minute, ContentType: "text/csv", Sloppy: new(true)})
		_, err := c.Batch(t.Context(), "b", []api.Operation{
			{Key: "defaults"},
			{Key: "own", TTL: "5s", Value: api.Value{ContentType: "text/html"}},
			{Key: "deleted", Delete: true},
		})
		require.NoError(t, err)
		for i, want := range []string{"1m0s text/csv", "5s text/html", " "} {
			if got := sent[i].TTL + " " + sent[i].Value.ContentType; got != want {
				t.Errorf("%s: got %q, want %q", sent[i].Key, got, want)
			}
		}
		err = firstError(c.List(t.Context(), "b", ""))
		require.NoError(t, err, "listing")
		assert.Equal(t, "true", query.Get("sloppy"), "listing")
	})
}

func TestNegativeLimitIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") })
		assert.Error(t, firstError(c.Group(t.Context(), "b", "g/", Range{Limit: -1})), "the group seems to be empty")
	})
}

// Each of these would otherwise reach more keys, or last longer, than the caller has meant.
func TestEmptyAndElapsedValuesAreRefused(t *testing.T) {
	c := serve(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s was sent", r.URL) })
	ctx := t.Context()
	refused := func(_ any, err error) {
		t.Helper()
		var e *Error
		require.ErrorAs(t, err, &e)
		assert.Equal(t, api.CodeInvalidArgument, e.Code)
	}
	refused(c.FindPage(ctx, "b", Query{By: "email", Is: []string{}}, ""))
	refused(c.Count(ctx, "b", "", Query{By: "email", Is: []string{}}))
	refused(c.Count(ctx, "b", "", Query{Range: Range{Limit: 1}}))
	refused(c.Count(ctx, "b", "a/", Query{By: "email", Prefix: "b/"}))
	refused(c.DeletePrefix(ctx, "b", ""))
	refused(c.With(Options{W: "all"}).DeletePrefix(ctx, "b", "a/"))
	refused(c.ConfigureBucket(ctx, "b", BucketConfig{TTL: -1}))
	elapsed := c.With(Options{TTL: -1})
	refused(elapsed.Put(ctx, "b", "k", nil))
	refused(elapsed.Batch(ctx, "b", []api.Operation{{Key: "k"}}))
	refused(elapsed.Commit(ctx, []api.TxnOperation{{Action: api.TxnPut, Bucket: "b", Key: "k"}}))
}
