package kv

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// Accepted settings can be satisfied, and survive a round trip through the API's format.
func FuzzSettings(f *testing.F) {
	for _, s := range []string{
		"{}", `{"n":3}`, `{"n":1,"r":"one","w":1,"dw":0,"sloppy":false,"resolve":"lww"}`,
		`{"n":3,"n":3}`,
		`{"sloppy":true,"ttl":"24h"}`, `{"w":"1"}`, `{"dw":"all"}`, "[]", "", `{"n":3}x`,
		`{"\u006e":2}`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		b, err := ParseSettings(body)
		if err != nil {
			var e *request.Error
			require.ErrorAs(t, err, &e, "%q", body)
			require.Equal(t, api.CodeInvalidArgument, e.Code, "%q", body)
			require.NotEmpty(t, e.Detail, "%q", body)
			return
		}
		require.Positive(t, b.N, "n of %q", body)
		require.LessOrEqual(t, b.N, ring.MaxReplicas, "n of %q", body)
		if b.TTL != 0 {
			require.GreaterOrEqual(t, b.TTL, request.MinTTL, "ttl of %q", body)
			require.LessOrEqual(t, b.TTL, request.MaxTTL, "ttl of %q", body)
		}
		r := b.R.RequiredReplicas(b.N)
		require.Positive(t, r, "r of %q", body)
		require.LessOrEqual(t, r, b.N, "r of %q", body)
		w := b.W.RequiredReplicas(b.N)
		require.Positive(t, w, "w of %q", body)
		require.LessOrEqual(t, w, b.N, "w of %q", body)
		require.LessOrEqual(t, b.DW.RequiredReplicas(b.N), w, "dw of %q", body)
		shown, err := json.Marshal(formatSettings(b))
		require.NoError(t, err)
		again, err := ParseSettings(shown)
		require.NoError(t, err, "%q", body)
		assert.Equal(t, b, again, "%q", body)
	})
}

// Clients and coordinators have the same defaults.
func TestDefaultBucket(t *testing.T) {
	assert.Equal(t, api.DefaultBucket, formatSettings(request.DefaultBucket))
}
