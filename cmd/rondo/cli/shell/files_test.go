package shell

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A symbolic link is followed, because it may point to a volume with more space.
func TestWriteFileAtomicallyKeepsSymlinks(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "file"), filepath.Join(dir, "link")
	require.NoError(t, os.WriteFile(file, []byte("old"), 0o600))
	if err := os.Symlink("file", link); err != nil {
		t.Skip("SKIPPED: no links here: ", err)
	}
	err := WriteFileAtomically(link, func(w io.Writer) error {
		_, err := io.WriteString(w, "new")
		return err
	})
	got, readErr := os.ReadFile(file)
	to, linkErr := os.Readlink(link)
	require.NoError(t, err)
	require.NoError(t, readErr)
	require.NoError(t, linkErr)
	assert.Equal(t, "file", to)
	assert.Equal(t, "new", string(got))
}
