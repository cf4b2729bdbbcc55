package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestHeavyRunsMergeByNodesAndLoad(t *testing.T) {
	saved := []heavyRun{{Nodes: 1, Load: "1mib"}, {Nodes: 3, Load: "1mib", Other: &trafficRun{}}}
	measured := []heavyRun{{Nodes: 3, Load: "1mib"}, {Nodes: 1, Load: "32kib"}}
	merged := mergeHeavyRuns(&part[heavyRun]{Runs: measured}, &part[heavyRun]{Runs: saved})
	assert.Equal(t, []heavyRun{measured[1], saved[0], measured[0]}, merged.Runs)
}

func TestHeavyRunsOfAnotherBuildAreDropped(t *testing.T) {
	saved := &part[heavyRun]{Setting: setting{Rondo: "0.1.0+aaaa"}, Runs: []heavyRun{{Nodes: 1, Load: "1mib"}}}
	measured := &part[heavyRun]{Setting: setting{Rondo: "0.1.0+bbbb"}, Runs: []heavyRun{{Nodes: 3, Load: "1mib"}}}
	assert.Equal(t, measured, mergeHeavyRuns(measured, saved))
}

func TestHeavyRunsSurviveADirtyBuildOfTheirCommit(t *testing.T) {
	saved := &part[heavyRun]{Setting: setting{Rondo: "0.1.0+aaaa"}, Runs: []heavyRun{{Nodes: 1, Load: "1mib"}}}
	measured := &part[heavyRun]{Setting: setting{Rondo: "0.1.0+aaaa.dirty"}, Runs: []heavyRun{{Nodes: 3, Load: "1mib"}}}
	merged := mergeHeavyRuns(measured, saved)
	assert.Equal(t, []heavyRun{saved.Runs[0], measured.Runs[0]}, merged.Runs)
	assert.Equal(t, "0.1.0+aaaa.dirty", merged.Setting.Rondo)
}

func TestCleanBuildDropsDirtyHeavyRuns(t *testing.T) {
	saved := &part[heavyRun]{Setting: setting{Rondo: "0.1.0+aaaa.dirty"}, Runs: []heavyRun{{Nodes: 1, Load: "1mib"}}}
	measured := &part[heavyRun]{Setting: setting{Rondo: "0.1.0+aaaa"}, Runs: []heavyRun{{Nodes: 3, Load: "1mib"}}}
	assert.Equal(t, measured, mergeHeavyRuns(measured, saved))
}

func TestOnlyTheCurrentBuildFailsTheBenchmark(t *testing.T) {
	r := results{HeavyWriter: &part[heavyRun]{Runs: []heavyRun{{Other: &trafficRun{FailedSmall: 1}}}}}
	assert.False(t, r.hasFailedSmallRequests())
	r.HeavyWriter.Runs[0].Current.FailedSmall = 1
	assert.True(t, r.hasFailedSmallRequests())
}

func TestEachValueOfABatchIsCounted(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"results":[{"status":200},{"status":503,"outcome":"not_applied"},{"status":504,"outcome":"unknown"}]}`)
	}))
	defer server.Close()
	writer := &traffic{nodes: []node{{url: server.URL}}, printed: map[string]bool{}}
	assert.Equal(t, 1, writer.putBatch([]byte("abc"), uploadLoad{size: 1, values: 3}))
	assert.Equal(t, trafficRun{Refused: 1, FailedUploads: 1}, writer.run)
}
