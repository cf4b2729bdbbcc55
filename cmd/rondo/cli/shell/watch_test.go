package shell

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// An unreachable node fails immediately, unless it has responded before and so may be restarting.
func TestPollWaitsForRestartingNode(t *testing.T) {
	for _, answered := range []bool{false, true} {
		s := &Session{Stderr: io.Discard, PollInterval: time.Millisecond}
		if answered {
			err := s.Poll(t.Context(), func() (bool, error) { return true, nil })
			require.NoError(t, err)
		}
		looks := 0
		err := s.Poll(t.Context(), func() (bool, error) {
			looks++
			if looks == 1 {
				return false, &client.Error{Problem: api.Problem{Code: client.CodeUnreachable}}
			}
			return true, nil
		})
		if answered {
			assert.NoError(t, err, "after %d polls", looks)
		} else {
			assert.Error(t, err, "after %d polls", looks)
		}
	}
}
