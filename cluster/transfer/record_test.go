package transfer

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
	assert.Len(t, rec.values, api.MaxVersions)

	_, err = parseRecord([]byte(`{"key":"k",`+values(api.MaxVersions+1)), nil)
	assert.ErrorContains(t, err, "at most 100 versions")

	var operation api.Operation
	err = operation.UnmarshalJSON([]byte(`{"restore":"k",` + values(api.MaxVersions+1)))
	assert.ErrorContains(t, err, "at most 100 versions")
	assert.Empty(t, operation.Restore)
}
