package artifacts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSaveUsesANewDirectoryEachTime(t *testing.T) {
	t.Setenv(Variable, "")
	t.Setenv("TMPDIR", t.TempDir())
	name := `TestX/a:"b"/` + strings.Repeat("long", 100)

	first, err := Files{"log.txt": Text("first")}.Save(name)
	require.NoError(t, err)
	_, err = Files{"log.txt": Text("second")}.Save(name)
	require.NoError(t, err)

	assert.Equal(t, filepath.Join(os.TempDir(), "rondo-test-artifacts"), filepath.Dir(first))
	assert.Regexp(t, `^TestX_a_b_long[a-z]+-\d+$`, filepath.Base(first))
	content, err := os.ReadFile(filepath.Join(first, "log.txt"))
	require.NoError(t, err)
	assert.Equal(t, "first", string(content))
}

// Each package's tests run in another directory, so a relative path would scatter the files.
func TestRelativeDirectoryIsRefused(t *testing.T) {
	t.Setenv(Variable, "failures")
	_, err := Files{}.Save(t.Name())
	assert.ErrorContains(t, err, "is not an absolute path")
}
