package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func recoveryRuns() *part[recoveryRun] {
	return &part[recoveryRun]{Runs: []recoveryRun{
		{Event: eventJoin, Load: loadIdle, Seconds: 10, BusyPercent: 80, MovedBytes: 700e6},
		{Event: eventJoin, Load: loadHalf, Seconds: 35, PredictedSeconds: 30, OpsBefore: 4000, OpsDuring: 3990, P99Before: 20, P99During: 50, Failed: 1},
	}}
}

func TestRecoveryTables(t *testing.T) {
	checkContains(t, recoveryTables(recoveryRuns().Runs),
		"| Join | Idle | 10.0 | – | – | – | 700 | 80% |\n",
		"| Join | Half of the highest rate | 35.0 | **3.5** | 30.0 |",
		"| 4,000 | 3,990 | 20.0 | 50.0 | **2.5** | – | 1 |\n",
	)
}

// An operation that an event delays until after its end still counts against the event.
func TestOperationsCountForTheTimeAtWhichTheyWereDue(t *testing.T) {
	before := outcome{succeeded: []sample{{latency: time.Millisecond}}, elapsed: time.Second}
	after := outcome{succeeded: []sample{
		{end: 12 * time.Second, latency: 3 * time.Second},
		{end: 13 * time.Second, latency: 5 * time.Millisecond},
	}}
	run := recoveryRun{Seconds: 10, CleanupSeconds: 5}
	require.NoError(t, run.describeRequests(before, after))
	assert.Equal(t, 3000.0, run.P99During)
	assert.Equal(t, 5.0, run.P99Cleanup)
}
