package client

import (
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestReadsOfThePastAreOutsideTheSession(t *testing.T) {
	ctx := t.Context()
	var times, sent []string
	session := serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		times = append(times, r.URL.Query().Get("at"))
		sent = append(sent, r.Header.Get("Rondo-Context")+string(body))
		if r.URL.Query().Has("at") {
			io.WriteString(w, `{"context":"past","results":[{"status":200,"context":"past","receipt":{}}]}`)
			return
		}
		io.WriteString(w, `{"context":"present"}`)
	}).Session()
	past := session.With(Options{At: time.Date(2027, 1, 5, 11, 0, 0, 1, time.FixedZone("", 3600))})

	for _, c := range []*Client{session, past} {
		_, err := c.Get(ctx, "b", "k")
		require.NoError(t, err)
	}
	require.NoError(t, firstError(past.GetAll(ctx, "b", []string{"k"})))
	_, err := past.Count(ctx, "b", "", Query{})
	require.NoError(t, err)
	_, err = session.Delete(ctx, "b", "k")
	require.NoError(t, err)

	const at = "2027-01-05T10:00:00.000000001Z"
	assert.Equal(t, []string{"", at, at, at, ""}, times)
	assert.Equal(t, []string{"", "", `[{"get":"k"}]`, "", "present"}, sent)
}

func TestHistoryFollowsCursors(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, map[string]string{
			"":  `{"versions":[{"deleted":true}],"cursor":"x"}`,
			"x": `{"versions":[],"cursor":"y"}`,
			"y": `{"versions":[{}]}`,
		}[r.URL.Query().Get("cursor")])
	})
	var deleted []bool
	for version, err := range c.History(t.Context(), "b", "k") {
		require.NoError(t, err)
		deleted = append(deleted, version.Deleted)
	}
	assert.Equal(t, []bool{true, false}, deleted)
}
