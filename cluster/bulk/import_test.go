package bulk

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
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

func jsonResponse(document any) (*http.Response, error) {
	body, err := json.Marshal(document)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, err
}

// batchCluster is an http.RoundTripper that stores the restores of batches.
type batchCluster struct {
	isFlaky bool // batches take a random time, and some of their writes must be retried

	mu      sync.Mutex
	values  map[string]string
	batches int
}

func (b *batchCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodGet {
		return jsonResponse(api.DefaultBucket)
	}
	var operations []api.Operation
	if err := json.NewDecoder(r.Body).Decode(&operations); err != nil {
		return nil, err
	}
	if b.isFlaky {
		time.Sleep(rand.N(time.Second))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.batches++
	var results []api.Problem
	inBatch := map[api.Key]bool{}
	for _, op := range operations {
		if inBatch[op.Key] {
			return nil, fmt.Errorf("key %s is twice in a batch", op.Key)
		}
		inBatch[op.Key] = true
		if b.isFlaky && rand.IntN(10) == 0 {
			results = append(results, api.Problem{Status: http.StatusServiceUnavailable, Code: api.CodeQuorumUnavailable})
			continue
		}
		b.values[string(op.Key)] = string(op.Restore[0].Data)
		results = append(results, api.Problem{Status: http.StatusOK})
	}
	return jsonResponse(map[string]any{"results": results})
}

func (b *batchCluster) newImport(t *testing.T, in io.Reader, duplicates Duplicates) *Import {
	b.values = map[string]string{}
	c, err := client.New(client.Config{Transport: b})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	options := ImportOptions{Bucket: "b", Duplicates: duplicates, Parallel: 8, RetryFor: time.Hour}
	return Engine{Client: c, Terms: APITerms}.NewImport(OneSource(Source{Reader: in}), options)
}

func TestChosenDuplicateWinsDespiteRetries(t *testing.T) {
	const records = 4000
	var lines strings.Builder
	first := map[string]string{}
	last := map[string]string{}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range records {
		key := fmt.Sprint(random.IntN(records / 2))
		fmt.Fprintf(&lines, `{"key":%q,"value":%d}`+"\n", key, i)
		last[key] = fmt.Sprint(i)
		if first[key] == "" {
			first[key] = last[key]
		}
	}
	repeats := int64(records - len(first))

	for _, test := range []struct {
		duplicates      Duplicates
		want            map[string]string
		skipped, failed int64
	}{{FailDuplicates, first, 0, repeats}, {KeepFirst, first, repeats, 0}, {KeepLast, last, repeats, 0}} {
		synctest.Test(t, func(t *testing.T) {
			cluster := &batchCluster{isFlaky: true}
			job := cluster.newImport(t, strings.NewReader(lines.String()), test.duplicates)
			require.NoError(t, job.Run(t.Context()))
			assert.Equal(t, test.want, cluster.values, test.duplicates)
			assert.EqualValues(t, len(first), job.Progress().Imported, test.duplicates)
			assert.Equal(t, test.skipped, job.Progress().Duplicates, test.duplicates)
			assert.Equal(t, test.failed, job.Progress().Failed, test.duplicates)
		})
	}
}

func TestRepeatedKeysTakeNoMoreRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines strings.Builder
		for i := range 4 * maxBatchLines {
			fmt.Fprintf(&lines, `{"key":"%d","value":%d}`+"\n", i/2, i)
		}
		cluster := &batchCluster{}
		require.NoError(t, cluster.newImport(t, strings.NewReader(lines.String()), KeepLast).Run(t.Context()))
		assert.Equal(t, 2, cluster.batches)
	})
}

func TestLinesOfSlowPipeAreStoredAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pipe, writer := io.Pipe()
		cluster := &batchCluster{}
		job := cluster.newImport(t, pipe, FailDuplicates)
		ended := make(chan error)
		go func() { ended <- job.Run(t.Context()) }()
		for i := range 30 { // several rounds
			_, err := fmt.Fprintf(writer, `{"key":"%d","value":1}`+"\n", i)
			require.NoError(t, err)
			time.Sleep(900 * time.Millisecond)
			assert.EqualValues(t, i+1, job.Progress().Imported)
		}
		require.NoError(t, writer.Close())
		require.NoError(t, <-ended)
	})
}
