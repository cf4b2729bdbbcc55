package call

import (
	"net/url"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
)

// A path decodes to the same bytes as net/url's own decoding, split at the first slash that is not
// encoded.
func FuzzKeyPath(f *testing.F) {
	for _, s := range []string{
		"b/k", "b/a/b", "b/a%2Fb", "b/..", "b//", "b/%00", "b/%ff", "b/", "b", "", "%61b/k",
		"a%2Fb/k",
		"b/%", "b/ä", "b/%2e%2e", "b/?", "b/+",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, rest string) {
		u, err := url.ParseRequestURI(KVPrefix + rest)
		if err != nil || !strings.HasPrefix(RawPath(u), KVPrefix) {
			return
		}
		bucket, key, hasKey, err := SplitBucketAndKey(u, KVPrefix)
		if err != nil {
			var e *request.Error
			require.ErrorAs(t, err, &e, "%q", rest)
			require.Equal(t, api.CodeInvalidArgument, e.Code, "%q", rest)
			require.Equal(t, api.NotApplied, e.Outcome, "%q", rest)
			require.True(t, utf8.ValidString(e.Detail), "%q: the detail %q must be UTF-8", rest, e.Detail)
			return
		}
		want := KVPrefix + bucket
		if hasKey {
			want += "/" + key
		}
		if u.Path != want {
			t.Errorf("%q: got bucket %q and key %q, want what makes %q", rest, bucket, key, u.Path)
		}
		assert.NoError(t, CheckBucketName(bucket), "%q", rest)
	})
}
