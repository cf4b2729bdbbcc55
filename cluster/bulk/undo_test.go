package bulk

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

func TestInterruptedUndoWarnsOfUncountedWrites(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"histories":{"b":{"since":"2027-01-05T10:00:00Z","until":"2027-01-05T11:00:00Z"}}}`)
	}))
	defer server.Close()
	c, err := client.New(client.Config{Nodes: []string{server.URL}})
	require.NoError(t, err)
	defer c.Close()
	warning := ""
	engine := Engine{Client: c, Warn: func(message string) { warning = message }}
	undo, err := engine.NewUndo(t.Context(), UndoOptions{Bucket: "b", UndoRequest: api.UndoRequest{Since: "10m"}})
	require.NoError(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = undo.Run(ctx)
	assert.ErrorIs(t, err, ErrInterrupted)
	assert.Contains(t, warning, "not counted")
}
