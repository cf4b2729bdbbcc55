package client

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCountFollowsCursors(t *testing.T) {
	responses := map[string]string{"": `{"count":2,"cursor":"x"}`, "x": `{"count":0,"cursor":"y"}`, "y": `{"count":3}`}
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "db", r.URL.Query().Get("is"))
		io.WriteString(w, responses[r.URL.Query().Get("cursor")])
	})
	count, err := c.Count(t.Context(), "b", "", Query{By: "tags", Is: []string{"db"}})
	require.NoError(t, err)
	assert.EqualValues(t, 5, count)
}
