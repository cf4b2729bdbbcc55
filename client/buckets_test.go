package client

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// slowProgress streams lines for three times the default time limit.
func slowProgress(lastLine string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for line := range strings.Lines(strings.Repeat("{}\n", 5) + lastLine) {
			time.Sleep(defaultTimeout / 2)
			io.WriteString(w, line)
			w.(http.Flusher).Flush()
		}
	}
}

func TestDeletePrefixContinuesWhileItMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, slowProgress(`{"deleted":5,"done":true,"ok":true}`))
		deleted, err := c.DeletePrefix(t.Context(), "b", "a/")
		require.NoError(t, err)
		assert.EqualValues(t, 5, deleted)

		c.timeout = 20 * time.Second
		_, err = c.DeletePrefix(t.Context(), "b", "a/")
		assert.Equal(t, api.Unknown, outcomeOf(err), "with a timeout")
	})
}

func TestIncompleteDeletePrefixIsUnknown(t *testing.T) {
	for _, lastLine := range []string{`{"done":true,"error":"no quorum"}`, `{"deleted":5}`, `<html>`} {
		synctest.Test(t, func(t *testing.T) {
			_, err := cluster(t, slowProgress(lastLine)).DeletePrefix(t.Context(), "b", "a/")
			assert.Equal(t, api.Unknown, outcomeOf(err), lastLine)
		})
	}
}

func TestConfigureBucketSendsOnlyWhatIsSet(t *testing.T) {
	var body []byte
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ = io.ReadAll(r.Body)
		io.WriteString(w, `{}`)
	})
	_, err := c.ConfigureBucket(t.Context(), "b", BucketConfig{DW: "0", Sloppy: new(false), TTL: NoExpiry, Index: []string{}, KeepHistory: new(time.Duration(0))})
	require.NoError(t, err)
	assert.JSONEq(t, `{"dw":0,"sloppy":false,"ttl":"0s","index":[],"keep_history":"0s"}`, string(body))
}

func TestConfigureBucketNeedsASetting(t *testing.T) {
	_, err := serve(t, success).ConfigureBucket(t.Context(), "b", BucketConfig{TTL: 0})
	assert.ErrorContains(t, err, "NoExpiry")
}
