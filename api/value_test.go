package api

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestMembers(t *testing.T) {
	tests := []struct {
		in   string
		want []string // name, raw bytes, …
	}{
		{`{}`, nil},
		{" { } \n", nil},
		{`{"a":1}`, []string{"a", "1"}},
		{"{ \"a\" : \t1 , \"b\":{\"c\":[1,2,{\"d\":\"}]\"}]}\n}", []string{"a", " \t1 ", "b", "{\"c\":[1,2,{\"d\":\"}]\"}]}\n"}},
		{`{"\u0061\"":"x\\","a\"":null}`, []string{`a"`, `"x\\"`, `a"`, "null"}},
		{`[1]`, nil},
		{`1`, nil},
		{`null`, nil},
	}
	for _, test := range tests {
		var got []string
		for name, raw := range ObjectFields([]byte(test.in)) {
			got = append(got, name, string(raw))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%q: got %q, want %q", test.in, got, test.want)
		}
	}
}

// FuzzMembers compares the scanner with encoding/json: both must find the same names and equivalent
// values.
func FuzzMembers(f *testing.F) {
	for _, s := range []string{
		`{"a":1,"b":[{}],"c":"\\\""}`, `{ "a" : {"b":"}"} }`, `{"":""}`, `[`, `{"\ud800":1}`,
		`["a",1]`,
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var want map[string]json.RawMessage
		if !json.Valid(b) {
			t.Skip("it promises nothing")
		}
		json.Unmarshal(b, &want) // nil if b is not an object
		got := map[string]json.RawMessage{}
		for name, raw := range ObjectFields(b) {
			got[name] = bytes.TrimSpace(raw)
		}
		if !maps.EqualFunc(got, want, func(a, b json.RawMessage) bool { return bytes.Equal(a, b) }) {
			t.Fatalf("%q: got %q, want %q", b, got, want)
		}
	})
}

func TestValues(t *testing.T) {
	for in, want := range map[string]Value{
		`{"value": {"n":12345678901234567890,"n":1,"s":"a,}\"]"} ,"content_type":"application/json",` +
			`"modified":"2026-11-21T10:00:00.123456789Z","version":"v2"}`: {
			Data:        []byte(" {\"n\":12345678901234567890,\"n\":1,\"s\":\"a,}\\\"]\"} "),
			ContentType: "application/json", Version: "v2",
			Modified: time.Date(2026, 11, 21, 10, 0, 0, 123456789, time.UTC),
		},
		`{"value":"line\n\u00e9","content_type":"text/plain; charset=utf-8"}`: {
			Data: []byte("line\né"), ContentType: "text/plain; charset=utf-8",
		},
		`{"base64":"/wA=","content_type":"image/png"}`:       {Data: []byte("\xff\x00"), ContentType: "image/png"},
		`{"value":1 ,"base64":"MQo="}`:                       {Data: []byte("1\n")},
		`{"value":"a","content_type":"application/ld+json"}`: {Data: []byte(`"a"`), ContentType: "application/ld+json"},
		`{"value":null}`: {Data: []byte("null")},
	} {
		var got Value
		err := json.Unmarshal([]byte(in), &got)
		require.NoError(t, err, in)
		assert.Equal(t, want, got, in)
	}
	for _, in := range []string{
		`{}`, "{\"value\":\"\xff\",\"content_type\":\"text/plain\"}", `{"value":1,"content_type":"text/plain"}`,
		`{"base64":"?"}`,
		`{"value":1,"modified":"now"}`, `7`,
	} {
		if err := json.Unmarshal([]byte(in), new(Value)); err == nil {
			t.Errorf("%s: want an error", in)
		}
	}
}

func TestKeysSurviveJSON(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := string(rapid.SliceOf(rapid.Byte()).Draw(t, "key"))
		if rapid.Bool().Draw(t, "text") {
			want = rapid.String().Draw(t, "key")
		}
		b := AppendKey(nil, want)
		var got Key
		require.NoError(t, json.Unmarshal(b, &got), b)
		if string(got) != want {
			t.Fatalf("got %q, want %q, through %s", got, want, b)
		}
		if !utf8.Valid(b) {
			t.Fatalf("%q is not UTF-8", b)
		}
	})
}

func TestUndecodableKeysAreRejected(t *testing.T) {
	for _, s := range []string{`"\ud800"`, "\"\xff\"", `{"base64":"?"}`, `{}`, `7`, `null`} {
		var k Key
		if err := json.Unmarshal([]byte(s), &k); err == nil {
			t.Errorf("%q: got key %q, want an error", s, k)
		}
	}
	var k Key
	err := json.Unmarshal([]byte(`"\ufffd"`), &k)
	require.NoError(t, err)
	assert.Equal(t, Key("\uFFFD"), k)
}

func TestJSONWithLineBreaksIsReadableAndExact(t *testing.T) {
	stored := Value{Data: []byte("{\r\n  \"n\": 1.50\n}\n"), ContentType: "application/json"}
	line := "{" + string(AppendReadableVersion(nil, stored)) + "}"
	assert.Contains(t, line, `"value":{"n":1.50},"base64":"`)
	assert.NotContains(t, string(AppendSavedVersion(nil, stored)), `"value"`, "backups hash this form")

	for shown, want := range map[string]string{
		`{"n":1.50}`:    string(stored.Data),
		` {"n": 1.50} `: string(stored.Data),
		`null`:          string(stored.Data),
		`{"n":2}`:       `{"n":2}`,
	} {
		var got Value
		require.NoError(t, json.Unmarshal([]byte(strings.Replace(line, `{"n":1.50}`, shown, 1)), &got), shown)
		assert.Equal(t, want, string(got.Data), shown)
	}
}

func TestValueThatContradictsBase64IsRejected(t *testing.T) {
	for _, in := range []string{
		`{"value":1,"base64":"Mg=="}`,
		`{"value":{"n":1},"base64":"/wA=","content_type":"image/png"}`,
	} {
		assert.ErrorContains(t, json.Unmarshal([]byte(in), new(Value)), `"base64" is not a copy of "value"`, in)
	}
}

// FuzzPlainString checks that the strings which skip encoding/json mean the same to it.
func FuzzPlainString(f *testing.F) {
	for _, seed := range []string{`"key"`, `""`, `"é"`, `"`, `"a"b"`, `"a\n"`, "\"\n\"", "\"\xff\"", ` "a"`, `null`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		plain, ok := plainString(input)
		if !ok {
			return
		}
		var want string
		require.NoError(t, json.Unmarshal(input, &want))
		require.Equal(t, want, string(plain))
	})
}
