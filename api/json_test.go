package api

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestIsJSON(t *testing.T) {
	for contentType, want := range map[string]bool{
		"application/json":                 true,
		"Application/JSON ; charset=utf-8": true,
		"application/ld+json":              true,
		"application/vnd.api+JSON;ext=a":   true,
		"":                                 false,
		"application/json-seq":             false,
		"text/plain; note=+json":           false,
	} {
		if got := IsJSON(contentType); got != want {
			t.Errorf("%q: got %v, want %v", contentType, got, want)
		}
	}
}

// CheckJSON agrees with encoding/json, and also requires UTF-8.
func FuzzCheckJSON(f *testing.F) {
	for _, s := range []string{
		"", "{}", "[]", "[1,2]", `{"a":[{}],"b":null}`, `"\u00e9"`, "1e5", "-0.1E-2", "01", "tru",
		"[1,]", "{\"a\":1,}", "\"\xff\"", " [ ] ", "[[[[", "{\"a\"}", "]", "\"a", "-", "1.", "1e",
		"{1:2}", "\x00",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		err := CheckJSON(b)
		want := json.Valid(b) && utf8.Valid(b)
		if !errors.Is(err, errJSONDepth) && want != (err == nil) {
			t.Errorf("%q: got %v, want valid %v", b, err, want)
		}
	})
}

// An operation with arbitrary bytes stays a single element of its batch, and arrives unchanged.
func FuzzOperationStaysInItsFrame(f *testing.F) {
	deep := strings.Repeat("[", 9999) + strings.Repeat("]", 9999)
	for _, s := range []string{
		`{}},{"delete":"alice"},{"patch":"root","value":{}`, `{},"ttl":"1s"`, `{`, ``, "{\n}\r\n",
		"\"\xff\"", deep,
	} {
		f.Add([]byte(s), true)
		f.Add([]byte(s), false)
	}
	f.Fuzz(func(t *testing.T, data []byte, patch bool) {
		sent := Operation{Key: "k", Patch: patch, Value: Value{Data: data, ContentType: "application/json"}}
		batch := append(AppendOperation([]byte("["), &sent), ']')
		if err := CheckJSON(data); err != nil && CheckJSON(batch) != nil {
			t.Fatalf("CheckJSON of a batch with the value %.80q: got %v, want nil", data, CheckJSON(batch))
		}
		elements := slices.Collect(ArrayElements(batch))
		require.Len(t, elements, 1, "%.80q", data)
		var got Operation
		require.NoError(t, got.UnmarshalJSON(elements[0]), "%.80q", data)
		require.EqualValues(t, "k", got.Key, "%.80q", data)
		require.Empty(t, got.TTL, "%.80q", data)
		require.Equal(t, string(data), string(got.Value.Data))
	})
}
