package node

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/internal/budget"
)

// refusedEngine returns an engine whose writes get the given response for the next ten minutes.
func (a *apiTest) refusedEngine(status int, body string) bulk.Engine {
	until := time.Now().Add(10 * time.Minute)
	return bulk.Engine{Client: clientWithRestoreHook(a, "n1", func(send func() (*http.Response, error)) (*http.Response, error) {
		if time.Now().After(until) {
			return send()
		}
		return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, nil
	})}
}

func (a *apiTest) importWith(engine bulk.Engine, retryFor time.Duration, lines string) error {
	job := engine.NewImport(bulk.OneSource(bulk.Source{Reader: strings.NewReader(lines)}), bulk.ImportOptions{Bucket: "imported", Parallel: 1, RetryFor: retryFor})
	return job.Run(a.t.Context())
}

const overloadedProblem = `{"status":503,"code":"overloaded","outcome":"not_applied"}`

func TestTransfersWaitOutBackpressure(t *testing.T) {
	for name, refusal := range map[string]struct {
		status int
		body   string
	}{
		"request": {http.StatusServiceUnavailable, overloadedProblem},
		"line":    {http.StatusOK, `{"results":[` + overloadedProblem + `]}`},
		"pause":   {http.StatusOK, `{"results":[{"status":503,"code":"writes_paused","outcome":"not_applied"}]}`},
	} {
		t.Run(name, func(t *testing.T) {
			withBackups(t, "cluster 1", func(t *testing.T, b *backupTest) {
				b.put("source/k", "1")
				saved, _ := b.backUp()
				warnings := 0
				engine := func() bulk.Engine {
					e := b.refusedEngine(refusal.status, refusal.body)
					e.Warn = func(string) { warnings++ }
					warnings = 0
					return e
				}

				const line = `{"key":"k","value":1}`
				assert.ErrorAs(t, b.importWith(engine(), time.Minute, line), new(bulk.RetryTimeoutError))
				assert.NoError(t, b.importWith(engine(), time.Hour, line), "import")
				_, err := engine().NewCopy(bulk.CopyOptions{Source: "source", Target: "copied"}).Run(t.Context())
				assert.NoError(t, err, "copy")
				assert.InDelta(t, 10, warnings, 1, "warnings of the copy")
				var options bulk.RestoreOptions
				options.Bucket = "source"
				options.As = "restored"
				restore, err := engine().NewRestore(b.location, saved, options)
				require.NoError(t, err)
				_, err = restore.Run(t.Context())
				assert.NoError(t, err, "restore")
				assert.InDelta(t, 10, warnings, 1, "warnings of the restore")

				for _, bucket := range []string{"imported", "copied", "restored"} {
					assert.Len(t, b.ok("n1", http.MethodGet, "kv/"+bucket+"/k", "").Values, 1, bucket)
				}
			})
		})
	}
}

func TestWaitingImportDoesNotEvictItself(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		engine := a.refusedEngine(http.StatusServiceUnavailable, overloadedProblem)
		engine.Memory = budget.NewStage("import_memory", 1)
		engine.Evict = func() { t.Error("the import was evicted") }
		padding := strings.Repeat(" ", 2<<20)
		err := a.importWith(engine, time.Hour, fmt.Sprintf(`{"key":"a",%s"value":1}`+"\n"+`{"key":"b",%[1]s"value":1}`, padding))
		require.NoError(t, err)
		a.wantValue("n1", "kv/imported/b", "1")
	})
}
