package paxos

import (
	"flag"
	"testing"

	"go.uber.org/goleak"

	"github.com/rondodb/rondo/internal/test/effort"
)

func TestMain(m *testing.M) {
	// Runs of a few steps decide nothing.
	if err := flag.Set("rapid.steps", "300"); err != nil {
		panic(err)
	}
	effort.RapidChecks(50, 3000)
	goleak.VerifyTestMain(m)
}
