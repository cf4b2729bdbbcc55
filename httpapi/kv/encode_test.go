package kv

import (
	"encoding/base64"
	"encoding/json"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/storage/vclock"
)

// Any value, with any content type, survives a round trip through its JSON encoding.
func FuzzValueForm(f *testing.F) {
	for _, s := range []string{"", "a", "\x00\"\\\n\u2028é", "\xff", "{}", "\x7f\x1f"} {
		for _, kind := range []string{
			vclock.TypeText, vclock.TypeBytes, "text/plain; charset=latin1", "image/svg+xml", "",
		} {
			f.Add([]byte(s), kind)
		}
	}
	f.Fuzz(func(t *testing.T, value []byte, kind string) {
		if api.IsJSON(kind) {
			return
		}
		s := &vclock.Sibling{Value: value, ContentType: kind}
		encoding := encodingOf(s)
		b := encoding.append([]byte(encoding.prefix()), value)
		b = appendSiblingMetadata(append(b, encoding.suffix()...), s)
		var doc struct {
			Value  *string
			Base64 *string
		}
		require.NoError(t, json.Unmarshal(b, &doc), b)
		got := doc.Value
		if doc.Base64 != nil {
			raw, err := base64.StdEncoding.DecodeString(*doc.Base64)
			require.NoError(t, err)
			text := string(raw)
			got = &text
		}
		require.NotNil(t, got, "%q as %q: %s", value, kind, b)
		assert.Equal(t, string(value), *got, "%q as %q: %s", value, kind, b)
		var name string
		if utf8.Valid(value) {
			err := json.Unmarshal(api.AppendKey(nil, string(value)), &name)
			require.NoError(t, err, "key %q", value)
			assert.Equal(t, string(value), name, "key %q", value)
		}
	})
}

func TestTimestampHasFixedLength(t *testing.T) {
	for timestamp, want := range map[uint64]string{
		0:                         "1970-01-01T00:00:00.000000000Z",
		1_798_279_200_000_000_010: "2026-12-26T10:00:00.000000010Z",
		1_798_279_200_999_999_999: "2026-12-26T10:00:00.999999999Z",
		1 << 63:                   "2262-04-11T23:47:16.854775807Z",
	} {
		assert.Equal(t, "at "+want, string(appendTimestamp([]byte("at "), timestamp)))
	}
}
