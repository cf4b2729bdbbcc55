package client

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// A session sends a key's context only with requests for that key.
func TestSession(t *testing.T) {
	var sent []string
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		sent = append(sent, r.Header.Get("Rondo-Context"))
		io.WriteString(w, `{"context":"after-`+r.Method+`"}`)
	})
	s := c.Session().With(Options{R: "one"})
	ctx := t.Context()
	for _, request := range []func() (*api.Object, error){
		func() (*api.Object, error) { return s.Get(ctx, "b", "k") },
		func() (*api.Object, error) { return s.Put(ctx, "b", "k", nil) },
		func() (*api.Object, error) { return s.Get(ctx, "b", "k") },
		func() (*api.Object, error) { return s.Get(ctx, "b", "other") },
		func() (*api.Object, error) {
			return s.With(Options{Context: NoContext}).Put(ctx, "b", "k", nil)
		},
		func() (*api.Object, error) { return c.Get(ctx, "b", "k") },
	} {
		_, err := request()
		require.NoError(t, err)
	}
	if want := []string{"", "after-GET", "after-PUT", "", "none", ""}; !slices.Equal(sent, want) {
		t.Errorf("got %q, want %q", sent, want)
	}
}

// After a session has read that a key does not exist, its write replaces nothing, so concurrent
// writes survive.
func TestSessionWithoutKey(t *testing.T) {
	var sent []string
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.Method {
		case http.MethodGet:
			w.WriteHeader(http.StatusNotFound)
			io.WriteString(w, `{"code":"key_not_found","reason":"never_written","context":"none"}`)
		case http.MethodPost:
			b, _ := io.ReadAll(r.Body)
			sent = append(sent, string(b))
			io.WriteString(w, `{"results":[{"status":503},{"status":503}]}`)
			return
		default:
			io.WriteString(w, `{"context":"none"}`)
		}
		sent = append(sent, r.Method+" "+r.Header.Get("Rondo-Context"))
	})
	s, ctx := c.Session(), t.Context()
	for range 2 {
		_, err := s.Get(ctx, "b", "k")
		require.NoError(t, err)
	}
	_, err := s.Delete(ctx, "b", "k")
	_, put := s.Put(ctx, "b", "k", nil)
	if _, err := s.Get(ctx, "b", "l"); err != nil {
		t.Fatal(err)
	}
	_, batch := s.Batch(ctx, "b", []api.Operation{{Get: true, Key: "k"}, {Delete: true, Key: "l"}})
	require.NoError(t, errors.Join(err, put, batch))
	want := []string{
		"GET ", "GET none", "DELETE none", "PUT none", "GET ", `[{"get":"k","context":"none"},{"delete":"l","context":"none"}]`,
	}
	if !slices.Equal(sent, want) {
		t.Errorf("got %q, want %q", sent, want)
	}
}

// The revision of a tombstone stops matching when that is garbage collected.
func TestSessionForgetsRevisionOfAbsentKey(t *testing.T) {
	for name, absence := range map[string]http.HandlerFunc{
		"tombstone": respond(404, `{"code":"key_not_found","context":"8"}`),
		"collected": respond(404, `{"code":"key_not_found","context":"none"}`),
	} {
		s := serve(t, absence).Session()
		s.session.remember(pathOf("b", "k"), "7")
		_, err := s.Get(t.Context(), "b", "k")
		require.NoError(t, err)
		assert.Equal(t, NoContext, s.session.context(pathOf("b", "k"), http.MethodGet), name)
	}
}

// A put must not overwrite a write that came between the session's read and its patch.
func TestSessionKeepsItsConditionAfterAPatch(t *testing.T) {
	patches := map[string]func(s *Client, condition string) error{
		"alone": func(s *Client, condition string) error {
			_, err := s.With(Options{IfMatch: condition}).Patch(t.Context(), "b", "k", []byte(`{}`))
			return err
		},
		"batch": func(s *Client, condition string) error {
			_, err := s.Batch(t.Context(), "b", []api.Operation{{Patch: true, Key: "k", Context: condition}})
			return err
		},
		"transaction": func(s *Client, condition string) error {
			_, err := s.Commit(t.Context(), []api.TxnOperation{{Action: api.TxnPatch, Bucket: "b", Key: "k", Context: condition}})
			return err
		},
	}
	for _, test := range []struct{ earlier, condition, response, want string }{
		{"7", "", `"context":"9"`, "7"},
		{NoContext, "", `"context":"9"`, NoContext},
		{"7", Exists, `"context":"9"`, "7"},
		{"7", "7", `"context":"9"`, "9"},
		{"7", "", `"context":"9","values":[{"value":{}}]`, "9"},
		{"", "", `"context":"9"`, "9"},
		{NoContext, "", `"context":"causal"`, "causal"},
	} {
		c := serve(t, respond(200, `{`+test.response+`,"results":[{"status":200,`+test.response+`}]}`))
		for name, patch := range patches {
			s := c.Session()
			s.session.remember(pathOf("b", "k"), test.earlier)
			require.NoError(t, patch(s, test.condition))
			assert.Equal(t, test.want, s.session.context(pathOf("b", "k"), http.MethodGet), "%s: %v", name, test)
		}
	}
}

func TestSessionForgetsADeletedPrefix(t *testing.T) {
	c := serve(t, respond(200, `{"done":true,"ok":true}`))
	for _, test := range []struct{ bucket, prefix, key, want string }{
		{"b", "a/", "a/1", ""},
		{"b", ".", ".a", ""},
		{"b", "\xc3", "é", ""},
		{"b", "%", "/", "7"},
		{"other", "a/", "a/1", "7"},
	} {
		s := c.Session()
		s.session.remember(pathOf("b", test.key), "7")
		_, err := s.DeletePrefix(t.Context(), test.bucket, test.prefix)
		require.NoError(t, err)
		assert.Equal(t, test.want, s.session.context(pathOf("b", test.key), http.MethodGet), test)
	}
}

// Every kind of batch operation uses and updates its session's contexts.
func TestSessionWithBatches(t *testing.T) {
	var sent []string
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			sent = append(sent, r.Header.Get("Rondo-Context"))
			io.WriteString(w, `{"context":"alone"}`)
			return
		}
		var operations []api.Operation
		assert.NoError(t, json.NewDecoder(r.Body).Decode(&operations))
		for _, o := range operations {
			sent = append(sent, o.Context)
		}
		io.WriteString(w, `{"results":[{"status":200,"context":"together"},`+
			`{"status":409,"context":"refused"}]}`)
	})
	s, value := c.Session(), api.Value{ContentType: "application/json", Data: []byte("1")}
	for range 2 {
		_, err := s.Batch(t.Context(), "b", []api.Operation{
			{Key: "k", Value: value}, {Key: "other", Value: value},
		})
		require.NoError(t, err)
		for _, key := range []string{"k", "other"} {
			_, err := s.Get(t.Context(), "b", key)
			require.NoError(t, err)
		}
	}
	want := []string{"", "", "together", "", "alone", "alone", "together", "alone"}
	if !slices.Equal(sent, want) {
		t.Errorf("got %q, want %q", sent, want)
	}
}

// Update merges the versions that it has read, replaces exactly those, and retries only writes that
// were not applied.
func TestUpdate(t *testing.T) {
	const (
		found   = `{"context":"seen","values":[{"value":2},{"value":1}]}`
		linear  = `{"context":"17","values":[{"value":2}]}`
		missing = `{"code":"key_not_found","reason":"never_written","context":"none"}`
		refused = `{"code":"quorum_unavailable","outcome":"not_applied"}`
		unclear = `{"code":"quorum_timeout","outcome":"unknown"}`
		changed = `{"code":"precondition_failed","outcome":"not_applied"}`
	)
	type answer struct {
		status int // 0 = the connection breaks
		body   string
	}
	for name, test := range map[string]struct {
		answers []answer
		merged  string
		context string // of the last write
		fails   bool
	}{
		"merged":           {[]answer{{200, found}, {200, `{}`}}, "21", "seen", false},
		"not there":        {[]answer{{404, missing}, {200, `{}`}}, "", NoContext, false},
		"refused at first": {[]answer{{503, refused}, {200, found}, {503, refused}, {200, found}, {200, `{}`}}, "21", "seen", false},
		"unclear":          {[]answer{{200, found}, {504, unclear}, {200, `{}`}}, "21", "seen", true},
		"impossible":       {[]answer{{400, `{"code":"invalid_argument"}`}}, "", "", true},
		"changed, unheard": {[]answer{{200, linear}, {0, ""}, {412, changed}, {200, linear}, {200, `{}`}}, "2", "17", false},
		"changed since":    {[]answer{{404, missing}, {412, changed}, {200, found}, {200, `{}`}}, "21", "seen", false},
	} {
		var written, context string
		left := test.answers
		c := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPut {
				b, _ := io.ReadAll(r.Body)
				written, context = string(b), r.Header.Get("Rondo-Context")
			}
			next := left[0]
			left = left[1:]
			if next.status == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(next.status)
			io.WriteString(w, next.body)
		})
		_, err := c.Update(t.Context(), "b", "k", func(versions []api.Value) (out []byte, _ error) {
			for _, v := range versions {
				out = append(out, v.Data...)
			}
			return out, nil
		})
		if test.fails {
			assert.Error(t, err, name)
		} else {
			assert.NoError(t, err, name)
		}
		assert.Equal(t, test.merged, written, name)
		assert.Equal(t, test.context, context, name)
	}
	want := errors.New("cannot be merged")
	c := serve(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, found) })
	if _, err := c.Update(t.Context(), "b", "k", func([]api.Value) ([]byte, error) {
		return nil, want
	}); !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}
