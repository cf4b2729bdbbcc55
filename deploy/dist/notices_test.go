package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A module without a license must not be included in a release.
func TestNoticesNeedALicense(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	write("NOTICE", "made by somebody")
	write("license.go", "package license")
	got, err := readNotices(dir, []string{dir})
	require.NoError(t, err, "without a license")
	assert.Empty(t, got, "without a license")
	write("License.txt", "do as you like")
	got, err = readNotices(dir, []string{dir})
	require.NoError(t, err, "with a license")
	assert.Contains(t, got, "made by somebody", "with a license")
	assert.Contains(t, got, "do as you like", "with a license")
	assert.NotContains(t, got, "package", "with a license")
}
