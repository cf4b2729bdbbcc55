package lag

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	golden.Check(t,
		golden.Wire("request", request{}),
		golden.Wire("response with a backlog", response{backlogAge: time.Second, backlogKnown: true}),
		golden.Wire("response with a lag", response{lag: time.Minute, lagKnown: true}),
	)
}
