package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage"
)

// A node that is wiped while it runs acknowledges no more writes, and leaves the directory empty.
func TestWipedWhileRunning(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	n := c.nodes["n3"]
	dir := filepath.Join(c.dir, "n3")
	require.NoError(t, errors.Join(os.Rename(dir, dir+".was"), os.Mkdir(dir, 0o700)))
	select {
	case <-n.done:
	case <-time.After(30 * time.Second):
		t.Fatal("the node still serves, or tries to reopen its store")
	}
	if ready, _ := n.Ready(); ready {
		t.Error("the node is ready")
	}
	status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k?w=3&dw=3", "1")
	assert.GreaterOrEqual(t, status, 500, "PUT: %d %s", status, b)

	n.history.RecordStart(true) // an event for Close to write
	delete(c.nodes, "n3")
	if err := n.Close(t.Context()); !errors.Is(err, storage.ErrDirectoryLost) {
		t.Errorf("close: got %v, want ErrDirectoryLost", err)
	}
	files, err := os.ReadDir(dir)
	require.NoError(t, err, "the directory holds %v", files)
	assert.Empty(t, files, "the directory holds %v", files)
}
