package paxos

import (
	"flag"
	"testing"

	"go.uber.org/goleak"

	"github.com/rondodb/rondo/internal/test/race"
)

func TestMain(m *testing.M) {
	// Runs of a few steps decide nothing.
	settings := map[string]string{"rapid.steps": "300", "rapid.checks": "3000"}
	if race.Enabled { // what models look for is found by the plain run
		settings["rapid.checks"] = "20"
	}
	for name, value := range settings {
		if err := flag.Set(name, value); err != nil {
			panic(err)
		}
	}
	goleak.VerifyTestMain(m)
}
