package bulk

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// stalledCluster is an http.RoundTripper on which every write times out.
type stalledCluster struct {
	mu        sync.Mutex
	lastStart time.Time // of a request
}

func (s *stalledCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return jsonResponse(api.DefaultBucket)
	}
	s.mu.Lock()
	s.lastStart = time.Now()
	s.mu.Unlock()
	time.Sleep(writeTimeout)
	return &http.Response{
		StatusCode: http.StatusGatewayTimeout,
		Header:     http.Header{"Content-Type": {"application/problem+json"}},
		Body:       io.NopCloser(strings.NewReader(`{"status":504,"code":"quorum_timeout","outcome":"unknown"}`)),
	}, nil
}

// Each further attempt would delay the error by writeTimeout, and a proxy would give up before it arrives.
func TestFailedImportStartsNoMoreBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &stalledCluster{}
		c, err := client.New(client.Config{Transport: cluster})
		require.NoError(t, err)
		defer c.Close()
		var lines strings.Builder
		for i := range 3 * maxBatchLines {
			fmt.Fprintf(&lines, `{"key":"k%d","value":1}`+"\n", i)
		}
		options := ImportOptions{Bucket: "b", Parallel: 1, RetryFor: 30 * time.Second}
		job := Engine{Client: c}.NewImport(OneSource(Source{Reader: strings.NewReader(lines.String())}), options)

		began := time.Now()
		require.ErrorAs(t, job.Run(t.Context()), new(RetryTimeoutError))
		assert.LessOrEqual(t, cluster.lastStart.Sub(began), writeTimeout+options.RetryFor, "start of the last attempt")
		assert.True(t, job.Progress().MayHaveWritten)
	})
}
