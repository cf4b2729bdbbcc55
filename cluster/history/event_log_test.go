package history

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestEventFileWithTheOldNameOfMoreTargets(t *testing.T) {
	path := filepath.Join(t.TempDir(), fileName)
	require.NoError(t, os.WriteFile(path, []byte(`{"n":1,"kind":"action","also":["b","c"]}`), 0o600))

	events, err := readEventFile(path)
	require.NoError(t, err)
	require.Len(t, events, 1)
	assert.Equal(t, []string{"b", "c"}, events[0].MoreTargets)
}
