package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// An installed package has neither the documentation nor the examples beside it.
func TestClientReadmesLinkToTheTag(t *testing.T) {
	b := &builder{sourceDir: filepath.Join("..", ".."), tempDir: t.TempDir(), version: "1.2.3", destination: fork}
	for _, language := range []string{"python", "typescript"} {
		dir, err := b.stageClient(language)
		require.NoError(t, err)
		readme, err := os.ReadFile(filepath.Join(dir, "README.md"))
		require.NoError(t, err)
		assert.Contains(t, string(readme), "https://github.com/Some-One/Database/tree/v1.2.3/docs/guides/"+language+"-client.md")
		assert.NotRegexp(t, `\]\([^h]`, string(readme), "a relative link")
	}
}

// pip and npm, when they pack a directory of a clone, include only what is in it.
func TestClientsHaveTheLicense(t *testing.T) {
	want, err := os.ReadFile(filepath.Join("..", "..", "LICENSE"))
	require.NoError(t, err)
	for _, language := range []string{"python", "typescript"} {
		got, err := os.ReadFile(filepath.Join("..", "..", "client", language, "LICENSE"))
		require.NoError(t, err)
		assert.Equal(t, string(want), string(got), language)
	}
}
