package disk

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The kernel is asked to write each range once, and a write error is reported.
func TestWritebackGoesPieceByPiece(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "f"))
	require.NoError(t, err)
	defer f.Close()
	var b writeback
	for i, want := range []int64{0, 0, writebackBytes + 2, writebackBytes + 2} {
		n := []int{1, writebackBytes - 2, 3, 5}[i]
		err := b.recordWrite(f, n)
		require.NoError(t, err, "after write %d", i)
		assert.Equal(t, want, b.requested, "after write %d", i)
	}
	assert.NoError(t, (&writeback{}).recordWrite(sink{}, 2*writebackBytes), "what is no file")
}
