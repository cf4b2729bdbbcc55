package input

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func TestTooManyVersionsAreNotDecoded(t *testing.T) {
	values := func(count int) string {
		return `"values":[` + strings.Repeat(`{"value":1}, `, count-1) + `{"value":1}]}`
	}
	rec, err := parseRecord([]byte(`{"key":"k",`+values(api.MaxVersions)), nil)
	require.NoError(t, err)
	assert.Len(t, rec.Values, api.MaxVersions)

	_, err = parseRecord([]byte(`{"key":"k",`+values(api.MaxVersions+1)), nil)
	assert.ErrorContains(t, err, "at most 100 versions")

	var operation api.Operation
	err = operation.UnmarshalJSON([]byte(`{"restore":"k",` + values(api.MaxVersions+1)))
	assert.ErrorContains(t, err, "at most 100 versions")
	assert.Empty(t, operation.Restore)
}

func TestLongFieldsAreNotDecoded(t *testing.T) {
	long := strings.NewReplacer("LONG", strings.Repeat(" ", maxFieldText+1))
	for _, line := range []string{
		`{"key":"LONG","value":1}`,
		`{"KEY":{"base64":"LONG"},"value":1}`,
		`{"key":"k","value":1,"expires":"LONG"}`,
		`{"key":"k","values":[{"value":"1","content_type":"LONG"}]}`,
	} {
		_, err := parseRecord([]byte(long.Replace(line)), nil)
		assert.ErrorContains(t, err, "a key may have at most 2048", line)
	}
	_, err := keyFromJSONField([]byte(long.Replace(`{"id":"LONG"}`)), "id")
	assert.ErrorContains(t, err, "a key may have at most 2048")

	longestKey := string(make([]byte, api.MaxKey))
	rec, err := parseRecord([]byte(`{"key":`+string(api.AppendKey(nil, longestKey))+long.Replace(`,"value":"LONG"}`)), nil)
	require.NoError(t, err)
	assert.Equal(t, longestKey, rec.Key)
}
