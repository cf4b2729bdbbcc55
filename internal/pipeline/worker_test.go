package pipeline

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// Whoever shuts the server down may be locked to a thread, as every init function is.
func TestShutdownFromLockedThread(t *testing.T) {
	s := NewServer(ServerConfig{})
	w := s.workers.get()
	s.workers.put(w)

	runtime.LockOSThread()
	err := s.Shutdown(t.Context())
	runtime.UnlockOSThread()
	require.NoError(t, err)
	if _, running := w.resume(); running {
		t.Error("the idle worker was not stopped")
	}
}
