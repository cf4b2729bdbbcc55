package client

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

const (
	listedValues = `"values":[{"value":{"a":1},"content_type":"application/json","modified":"2026-12-26T10:00:00.000000001Z","version":"00-1"},{"value":"text","content_type":"text/plain"},{"base64":"/w=="}]`
	listedObject = `{"key":"a","context":"c",` + listedValues + `}`
	readResult   = `{"status":200,"context":"c",` + listedValues + `,"receipt":{"n":3,"coordinator":"n1"}}`

	pageOfKeys    = `{"keys":["a","\"",{"base64":"/w=="},"b"],"cursor":"x","sectors":[1,2,3,4]}` + "\n"
	pageOfObjects = `{"keys":[` + listedObject + `,{"key":{"base64":"/w=="}},` + listedObject + `],"cursor":"x",` + readReceipt
	batchResults  = `{"results":[` + readResult + `,{"status":404,"code":"key_not_found","key":"b"},{"status":200,"version":"00-1","expires":"2026-12-26T10:00:00Z"}]}` + "\n"
)

// The scanner takes these although they have binary keys, escapes and errors. Its results must not refer to
// the body, or one value would keep the whole response in memory.
func TestListsAreScannedAndCopied(t *testing.T) {
	requireScannedAndCopied[api.Page[api.Key]](t, pageOfKeys)
	requireScannedAndCopied[api.Page[api.Object]](t, pageOfObjects)
	requireScannedAndCopied[api.Results](t, batchResults)
}

func requireScannedAndCopied[T any](t *testing.T, response string) {
	t.Helper()
	var got, want T
	body := []byte(response)
	require.NoError(t, json.Unmarshal(body, &want))
	require.True(t, scanResponse(body, any(&got).(api.Response)), "not scanned: %s", response)
	clear(body)
	require.Equal(t, want, got)
}

// FuzzScanList is FuzzScanObject for pages, batches and the receipts in batches. The input is also tried as
// additional fields, as additional elements, and as a value.
func FuzzScanList(f *testing.F) {
	for _, input := range []string{
		pageOfKeys, pageOfObjects, batchResults, listedValues, listedObject, readResult,
		`"keys":[]`, `"keys":[{"context":"d"}]`, `"keys":null`, `"results":[{"status":1}]`, `"cursor":null`,
		`"receipt":null`, `"receipt": {"n":1} `, `"status":-1`, `"STATUS":1`, `"sectors":[1]`, `"new":1`,
		`null`, `{}`, ` "a" `, `"\ud800"`, `1,`, `{"n":1,"replicas":[{}]}`, strings.Repeat("[", 200),
	} {
		f.Add(input)
	}
	f.Fuzz(func(t *testing.T, input string) {
		for _, response := range []string{pageOfKeys, pageOfObjects, batchResults} {
			for _, mutated := range []string{
				strings.ReplaceAll(response, "}\n", ","+input+"}"),
				strings.ReplaceAll(response, `"context":"c"`, `"context":"c",`+input),
				strings.Replace(response, "[", "["+input+",", 1),
				strings.ReplaceAll(response, `{"a":1}`, input),
			} {
				requireListsAsJSON(t, mutated)
			}
		}
		requireListsAsJSON(t, input)

		var got, want api.Receipt
		wantErr := json.Unmarshal([]byte(input), &want)
		require.Equal(t, wantErr, decodeReceipt([]byte(input), &got), "%q", input)
		if wantErr == nil {
			require.Equal(t, want, got, "%q", input)
		}
	})
}

func requireListsAsJSON(t *testing.T, response string) {
	requireAsJSON[api.Page[api.Key]](t, response)
	requireAsJSON[api.Page[api.Object]](t, response)
	requireAsJSON[api.Results](t, response)
}

// requireAsJSON checks that the scanner has the result of encoding/json, or none at all.
func requireAsJSON[T any](t *testing.T, response string) {
	var got, want T
	if scanResponse([]byte(response), any(&got).(api.Response)) {
		require.NoError(t, json.Unmarshal([]byte(response), &want), "%q was accepted, but", response)
	}
	require.Equal(t, want, got, "%q", response)
}

func BenchmarkDecodeBatch(b *testing.B) {
	result := readResponse("application/json", `"value":"`+strings.Repeat("x", 1000)+`"`)
	result = strings.Replace(strings.TrimSpace(result), `"bucket":"b","key":"k"`, `"status":200`, 1)
	body := []byte(`{"results":[` + strings.Repeat(result+",", 49) + result + `]}`)
	for name, decode := range map[string]func(*api.Results) error{
		"scanner":       func(out *api.Results) error { return decodeResponse(body, out) },
		"encoding/json": func(out *api.Results) error { return json.Unmarshal(body, out) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				assert.NoError(b, decode(&api.Results{}))
			}
		})
	}
}
