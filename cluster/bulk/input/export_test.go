package input

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func TestTooManyVersionsAreNotDecoded(t *testing.T) {
	values := func(count int) string {
		return `"values":[` + strings.Repeat(`{"value":1}, `, count-1) + `{"value":1}]}`
	}
	rec, err := readOne(t, `{"key":"k",`+values(api.MaxMergedVersions))
	require.NoError(t, err)
	assert.Len(t, rec.Values, api.MaxMergedVersions)

	_, err = readOne(t, `{"key":"k",`+values(api.MaxMergedVersions+1))
	assert.ErrorContains(t, err, "at most 10000 versions")

	var operation api.Operation
	err = operation.UnmarshalJSON([]byte(`{"restore":"k",` + values(api.MaxMergedVersions+1)))
	assert.ErrorContains(t, err, "at most 10000 versions")
	assert.Empty(t, operation.Restore)
}

func TestLongFieldsAreNotDecoded(t *testing.T) {
	long := strings.NewReplacer("LONG", strings.Repeat(" ", maxFieldText+1))
	for _, line := range []string{
		`{"key":"LONG","value":1}`,
		`{"key":{"base64":"LONG"},"value":1}`,
		`{"key":"k","value":1,"expires":"LONG"}`,
		`{"key":"k","values":[{"value":"1","content_type":"LONG"}]}`,
	} {
		_, err := readOne(t, long.Replace(line))
		assert.ErrorContains(t, err, "a key may have at most 2048", line)
	}
	_, err := readOne(t, long.Replace(`{"id":"LONG"}`), "id")
	assert.ErrorContains(t, err, "a key may have at most 2048")

	longestKey := string(make([]byte, api.MaxKey))
	rec, err := readOne(t, `{"key":`+string(api.AppendKey(nil, longestKey))+long.Replace(`,"value":"LONG"}`))
	require.NoError(t, err)
	assert.Equal(t, longestKey, rec.Key)
}

func TestDeepestValueIsRead(t *testing.T) {
	deepest := strings.Repeat("[", api.MaxJSONDepth) + strings.Repeat("]", api.MaxJSONDepth)
	rec, err := readOne(t, `{"key":"k","values":[{"value":`+deepest+`}]}`)
	require.NoError(t, err)
	assert.Equal(t, deepest, string(rec.Values[0].Data))
}

func TestExportFormatLosesNoField(t *testing.T) {
	for line, cause := range map[string]string{
		`{"db":0,"key":"s","ttl":3600,"type":"string","value":"ann"}`:       `unknown field "db"`,
		`{"key":"D-1","value":250,"owner":"ann"}`:                           `unknown field "owner"`,
		`{"key":"k","values":[{"value":1,"owner":"ann"}]}`:                  `unknown field "owner"`,
		`{"key":"k","values":[{"value":1}],"ttl":"1h"}`:                     `unknown field "ttl"`,
		`{"key":"k","value":1,"value":2}`:                                   "given twice",
		`{"key":"k","value":1,"ttl":3600}`:                                  `such as "3600s"`,
		`{"key":"k","value":1,"ttl":"1h","expires":"2036-01-01T00:00:00Z"}`: "remove one",
		`{"key":"k","value":1,"expires":"2036-01-01 00:00:00"}`:             "time zone",
		`{"key":"k","value":1,"version":3}`:                                 "must be a string",
		`{"key":"YQ==","create_revision":2,"version":1,"value":"Yg=="}`:     `unknown field "create_revision"`,
		`{"header":{"revision":2},"kvs":[{"key":"YQ==","value":"Yg=="}]}`:   `no "key"`,
		`{"key":"k","value":NaN}`:                                           "invalid character 'N'",
		`{"key":"k","value":1,}`:                                            "invalid character '}'",
		`{"Item":{"pk":{"S":"a"}}}`:                                         "create the table first",
		`{"Metadata":{},"Keys":{"pk":{"S":"a"}}}`:                           "incremental export",
		`{"itemCount":1,"dataFileS3Key":"data/a.json.gz"}`:                  "manifest",
		`$ion_1_0 {Item:{pk:"a"}}`:                                          "Amazon Ion",
		ErrorLinePrefix + `no quorum"}`:                                     "keys are missing",
	} {
		_, err := readOne(t, line)
		assert.ErrorContains(t, err, cause, line)
	}
}

func TestSpellingsOfExpires(t *testing.T) {
	for _, text := range []string{"2036-01-01T00:00:00Z", "2036-01-01 00:00:00Z", "2036-01-01T00:00:00.000+0000", "2036-01-01 02:00:00+02", "2036-01-01 00:00:00 UTC"} {
		rec, err := readOne(t, `{"key":"k","expires":"`+text+`","value":1}`)
		require.NoError(t, err)
		assert.Equal(t, time.Date(2036, 1, 1, 0, 0, 0, 0, time.UTC), rec.Values[0].Expires.UTC(), text)
		assert.Equal(t, "1", string(rec.Values[0].Data))
	}
}

func TestOnlyNewValuesGetATTL(t *testing.T) {
	for line, want := range map[string]Record{
		`{"key":"k","value":1,"ttl":"1m"}`:                        {IsNew: true, TTL: "1m"},
		`{"key":"k","value":1}`:                                   {IsNew: true},
		`{"key":"k","content_type":"application/json","value":1}`: {},
	} {
		r, err := NewReader(strings.NewReader(line), Options{Bucket: api.Bucket{TTL: "1h"}})
		require.NoError(t, err)
		rec, err := r.Next(t.Context(), nil)
		require.NoError(t, err)
		assert.Equal(t, want, Record{IsNew: rec.IsNew, TTL: rec.TTL}, line)
	}
}
