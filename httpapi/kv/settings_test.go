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
		if b.DW != request.Quorum {
			require.LessOrEqual(t, b.DW.RequiredReplicas(b.N), w, "dw of %q", body)
		}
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

// The error for a setting of the wrong JSON type shows the right form of that setting.
func TestWrongTypeOfSettingShowsItsForm(t *testing.T) {
	for body, form := range map[string]string{
		`{"ttl":3600}`:          `"ttl":"24h"`,
		`{"index":[["a","b"]]}`: `"index":["email","city,since"]`,
	} {
		_, err := parseSettingsPatch([]byte(body))
		assert.ErrorContains(t, err, form, "PATCH %s", body)
		_, err = ParseSettings([]byte(body))
		assert.ErrorContains(t, err, form, "PUT %s", body)
	}
}

// If a patch conflicts with the bucket's other settings, the error names fields that correct it.
func TestConflictWithLinearizableNamesTheCorrection(t *testing.T) {
	check := func(current, body string) error {
		settings, err := ParseSettings([]byte(current))
		require.NoError(t, err)
		patch, err := parseSettingsPatch([]byte(body))
		require.NoError(t, err)
		settings, err = patch.applyTo(settings)
		require.NoError(t, err)
		return settings.Check()
	}
	const linearizable = `"consistency":"linearizable"`
	for _, test := range []struct{ current, patch, advice, correction string }{
		{`"resolve":"merge"`, linearizable, `"resolve":"siblings"`, `"resolve":"siblings"`},
		{linearizable, `"resolve":"lww"`, `"consistency":"quorum"`, `"consistency":"quorum"`},
		{`"sloppy":true`, linearizable, "sloppy to false", `"sloppy":false`},
	} {
		current := "{" + test.current + "}"
		assert.ErrorContains(t, check(current, "{"+test.patch+"}"), test.advice)
		assert.NoError(t, check(current, "{"+test.patch+","+test.correction+"}"))
	}
}
