package client

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// Behind a proxy, such a name could turn a request into one for another bucket, user or route.
func TestAmbiguousNamesAreNotSent(t *testing.T) {
	c := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("got a request for %s, want none", r.URL)
	})
	for _, name := range []string{"", ".", "..", "a/b", "../buckets", `a\b`, "a;b", "a?b", "%61"} {
		escaped := url.PathEscape(name)
		for _, r := range []Request{
			{Path: pathOf(name, "k")},
			{Path: "/v1/kv/" + escaped},
			{Path: "/v1/explain/" + escaped + "/k"},
			{Path: "/v1/buckets/" + escaped},
			{Path: "/v1/users/" + escaped + "/password"},
			{Path: "/v1/watch/" + escaped, Each: func([]byte) error { return nil }},
		} {
			err := c.Do(t.Context(), r, nil)
			var e *Error
			require.ErrorAs(t, err, &e, r.Path)
			assert.Equal(t, api.CodeInvalidArgument, e.Code, r.Path)
		}
	}
}

func TestOrdinaryKeysStayInThePath(t *testing.T) {
	for _, key := range []string{"alice", "user:17", "ann@example.org", "2026/11/report.pdf"} {
		want := pathOf("b", key)
		if got, _ := protectKey(want, ""); got != want {
			t.Errorf("got the path %q, want %q", got, want)
		}
	}
}
