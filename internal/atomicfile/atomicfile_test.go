package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestOnlyCompleteFilesAppear(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	fill := func(text string, result error) func(*os.File) error {
		return func(file *os.File) error {
			_, err := file.WriteString(text)
			return errors.Join(err, result)
		}
	}
	assertOnlyFileHas := func(want string) {
		t.Helper()
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		assert.Equal(t, want, string(content))
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		assert.Len(t, entries, 1)
	}

	require.NoError(t, Create(path, fill("first", nil)))
	assertOnlyFileHas("first")
	require.ErrorIs(t, Create(path, fill("second", nil)), fs.ErrExist)
	assertOnlyFileHas("first")
	require.ErrorIs(t, Write(path, fill("half", assert.AnError)), assert.AnError)
	assertOnlyFileHas("first")
	require.NoError(t, Write(path, fill("third", nil)))
	assertOnlyFileHas("third")
}
