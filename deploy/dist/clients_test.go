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
	b := &builder{sourceDir: filepath.Join("..", ".."), tempDir: t.TempDir(), version: "1.2.3"}
	for _, language := range []string{"python", "typescript"} {
		dir, err := b.stageClient(language)
		require.NoError(t, err)
		readme, err := os.ReadFile(filepath.Join(dir, "README.md"))
		require.NoError(t, err)
		assert.Contains(t, string(readme), repositoryURL+"/tree/v1.2.3/docs/guides/"+language+"-client.md")
	}
}
