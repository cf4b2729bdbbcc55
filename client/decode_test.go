package client

import (
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

const (
	readReceipt   = `"receipt":{"n":3,"required":2,"replied":2,"agreed":true,"repaired":0,"fallbacks":0,"ring":12,"coordinator":"n1","region":"eu"}}` + "\n"
	writeResponse = `{"bucket":"b","key":"é","context":"c","version":"00-1","content_type":"text/plain","expires":"2026-12-26T10:00:00.000000001Z","receipt":{"n":3,"required":2,"acked":3,"durable":2,"fallbacks":1,"ring":1,"coordinator":"n1","region":""}}`
)

// readResponse returns the response to a read. Each version is the text before its content type.
func readResponse(contentType string, versions ...string) string {
	for i := range versions {
		versions[i] = "{" + versions[i] + `,"content_type":"` + contentType + `","modified":"2026-12-26T10:00:00.500000000Z","version":"00-2"}`
	}
	return `{"bucket":"b","key":"k","context":"c","values":[` + strings.Join(versions, ",") + "]," + readReceipt
}

// withUnknownFields adds a field to each object of a response, as a newer node might.
func withUnknownFields(response string) string {
	return strings.ReplaceAll(response, "{", `{"added_in_v2":{"key":[1,"}"]},`)
}

// commonResponses are those that scanObject must not leave to encoding/json.
var commonResponses = []string{
	writeResponse,
	withUnknownFields(writeResponse),
	withUnknownFields(readResponse("text/plain", `"value":"a"`)),
	`{"receipt":{"lost":true,"n":1},"result_expired":true,"replayed":true,"key":"k"}`,
	readResponse("application/json", `"value": {"a" : [1, -0.5e+3, true, false, null, {}, [ ]], "\"\u00e9\n": "é"}`+"\r\n"),
	readResponse("application/json", `"value":"text"`, `"value":0`),
	readResponse("text/plain; charset=utf-8", `"value":"plain"`, `"value":"a\tb"`, `"value":""`),
	readResponse("application/octet-stream", `"base64":"/w=="`, `"base64":""`),
}

func TestCommonResponsesAreScanned(t *testing.T) {
	for _, response := range commonResponses {
		if !scanObject([]byte(response), &api.Object{}) {
			t.Errorf("not scanned: %s", response)
		}
	}
}

// A field that is added to the API, but not to the scanner, would be dropped as unknown.
func TestKnownFieldsAreNotSkipped(t *testing.T) {
	// No field takes a list of numbers, so the scanner accepts one only by skipping it.
	for format, structure := range map[string]reflect.Type{
		`{%q:[1]}`:                          reflect.TypeFor[api.Object](),
		`{"receipt":{%q:[1]}}`:              reflect.TypeFor[api.Receipt](),
		`{"values":[{"base64":"",%q:[1]}]}`: reflect.TypeFor[api.Value](),
	} {
		skips := func(name string) bool { return scanObject(fmt.Appendf(nil, format, name), &api.Object{}) }
		require.True(t, skips("unknown"), "an unknown field of %v must be skipped", structure)
		for field := range structure.Fields() {
			if field.Anonymous || field.Name == "Data" { // these have no field of their own in JSON
				continue
			}
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if name == "" {
				name = strings.ToLower(wordBoundary.ReplaceAllString(field.Name, "${1}_$2"))
			}
			require.False(t, skips(name), "the field %q of %v must not be skipped", name, structure)
		}
	}
}

var wordBoundary = regexp.MustCompile(`([a-z])([A-Z])`)

// FuzzScanObject checks that whatever scanObject accepts, encoding/json decodes to the same object.
// Most mutations of a whole response break its envelope, so the input is also tried as a value, and
// as additional fields.
func FuzzScanObject(f *testing.F) {
	for _, response := range commonResponses {
		f.Add(response)
	}
	for _, value := range []string{`01`, `1.`, `-`, `1e`, `[1,]`, `{"a":1,}`, `{"a"}`, `"\x"`, `"\u12g4"`, "\"\x01\"", "\"\xff\"", `"\ud800"`, ` "a" `, `null`, `nul`, `1,"value":2`, strings.Repeat("[", 200)} {
		f.Add(value)
	}
	for _, fields := range []string{`"new":1`, `"new":[`, `"KEY":"x"`, `"\u006e":7`, `"key":null`, `"base64":"QQ"`, `"values":[{"new":1}]`, `"replicas":[{}]`, `"receipt":{"n":9}`} {
		f.Add(fields)
	}
	f.Fuzz(func(t *testing.T, input string) {
		for _, response := range []string{
			input,
			strings.ReplaceAll(readResponse("text/plain", `"value":"a"`), "}", ","+input+"}"),
			readResponse("application/json", `"value":`+input),
			readResponse("text/plain", `"value":`+input),
			readResponse("", `"value":`+input),
			readResponse("a/b", `"base64":`+input),
		} {
			var got, want api.Object
			if scanObject([]byte(response), &got) {
				require.NoError(t, json.Unmarshal([]byte(response), &want), "%q was accepted, but", response)
			}
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%q: got %+v, want %+v", response, got, want)
			}
		}
	})
}

// FuzzDecodeEvent checks that a line of a watch has the result of encoding/json, also once its buffer is reused.
func FuzzDecodeEvent(f *testing.F) {
	for _, line := range []string{
		listedObject, `{"key":"a","context":"c"}`, `{"key":{"base64":"/w=="}}`, `{"key":"a","values":[]}`, `{"key":"a"`, `{}`,
		`{"key":"a","resume_token":"t","more":true}`, `{"reset":true,"reason":"no_token"}`, `{"error":{"status":503}}`,
	} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		var want api.WatchEvent
		wantErr := json.Unmarshal([]byte(line), &want)
		buffer := []byte(line)
		got, err := decodeEvent(buffer)
		clear(buffer)
		require.Equal(t, wantErr == nil, err == nil, "%q: %v, but %v", line, wantErr, err)
		require.Equal(t, want, got, "%q", line)
	})
}

func BenchmarkDecodeResponse(b *testing.B) {
	response := readResponse("application/json", `"value":"`+strings.Repeat("x", 1000)+`"`)
	for name, text := range map[string]string{"known fields": response, "unknown fields": withUnknownFields(response)} {
		b.Run(name, func(b *testing.B) {
			body := []byte(text)
			b.ReportAllocs()
			for b.Loop() {
				if err := decodeResponse(body, &api.Object{}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// ScanObject lets the tests with a real node check that its responses are common ones.
var ScanObject = scanObject
