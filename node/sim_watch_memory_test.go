package node

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func TestIdleLongPollHoldsNoValue(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.do("cluster 3")
		a.ok("n1", http.MethodPut, "kv/b/k", strings.Repeat("x", 300<<10))
		read := a.ok("n1", http.MethodGet, "kv/b/k", "")
		polled := make(chan apiResponse)
		go func() {
			polled <- a.call("n1", http.MethodGet, "kv/b/k?wait=3s", "", "If-None-Match", read.Header.Get("Etag"))
		}()
		time.Sleep(time.Second)
		assert.Contains(t, a.callPath("n1", http.MethodGet, "/metrics", "").Body, "\nrondo_http_body_bytes 0\n")

		response := <-polled
		assert.Equal(t, http.StatusNotModified, response.Status)
		for _, name := range []string{"Etag", "Rondo-Context", "Last-Modified"} {
			assert.Equal(t, read.Header.Get(name), response.Header.Get(name), name)
		}
	})
}

// Small values make a stream read many keys at once. Most of the large ones then do not fit into its batch.
func TestStreamDeliversValuesOfMixedSizes(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{`{"n":3}`, keepChanges} {
		t.Run(settings, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				a.do("cluster 3")
				a.createBucket("b", settings)
				time.Sleep(2 * time.Second)
				var start api.WatchEvent
				firstLine, _, _ := strings.Cut(a.ok("n1", http.MethodGet, "watch/b?wait=1s", "").Body, "\n")
				a.decode(apiResponse{Body: firstLine}, &start)
				require.NotEmpty(t, start.ResumeToken)

				a.ok("n1", http.MethodPost, "kv/b", jsonArray(`{"put":"a%d","value":1}`, 30))
				for i := range 8 {
					a.ok("n1", http.MethodPut, fmt.Sprint("kv/b/large", i), strings.Repeat("x", 300<<10))
				}
				time.Sleep(3 * time.Second)
				events := a.ok("n1", http.MethodGet, "watch/b?wait=1s&since="+start.ResumeToken, "").Body
				assert.Equal(t, 38, strings.Count(events, `{"key":`), "keys delivered")
			})
		})
	}
}
