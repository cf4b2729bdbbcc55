package arch

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// layers lists the top-level folders from the top down. A package may import packages of its own
// folder and of the folders in later rows, so the folders cannot form a cycle.
// docs/design/README.md shows the same table.
var layers = [][]string{
	{"cmd", "deploy"},
	{"node"},
	{"httpapi"},
	{"antientropy", "gossip"},
	{"cluster"},
	{"quorum"},
	{"peer"},
	{"storage"},
	{"ring", "client"},
	{"api"},
	{"internal"},
}

// testSupport holds test harnesses. They drive whole nodes, so they are outside the layers.
const testSupport = "internal/test/"

// layerOf returns the row of a top-level folder in layers, or -1.
func layerOf(folder string) int {
	return slices.IndexFunc(layers, func(row []string) bool { return slices.Contains(row, folder) })
}

func topLevelFolder(packageName string) string {
	folder, _, _ := strings.Cut(packageName, "/")
	return folder
}

func TestEveryTopLevelFolderHasALayer(t *testing.T) {
	found := map[string]bool{}
	for _, p := range packages(t) {
		folder := topLevelFolder(p.name())
		found[folder] = true
		if layerOf(folder) < 0 {
			t.Errorf("%s is in a new top-level folder: move it into the part that it belongs to", p.name())
		}
	}
	for _, folder := range slices.Concat(layers...) {
		if !found[folder] {
			t.Errorf("%s has a layer but no package", folder)
		}
	}
}

func TestImportsPointDown(t *testing.T) {
	for _, p := range packages(t) {
		if strings.HasPrefix(p.name(), testSupport) {
			continue
		}
		from := topLevelFolder(p.name())
		for _, path := range p.Imports {
			imported, ours := strings.CutPrefix(path, module)
			if !ours {
				continue
			}
			to := topLevelFolder(imported)
			if to != from && layerOf(to) <= layerOf(from) {
				t.Errorf("%s imports %s, but %s is not in a layer below %s", p.name(), imported, to, from)
			}
		}
	}
}

func TestDesignPageShowsTheTree(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs/design/README.md"))
	require.NoError(t, err)
	packageTable, err := os.ReadFile(filepath.Join(root, "docs/design/packages.md"))
	require.NoError(t, err)
	picture, err := os.ReadFile(filepath.Join(root, "docs/architecture.svg"))
	require.NoError(t, err)

	for _, p := range packages(t) {
		if strings.HasPrefix(p.name(), testSupport) {
			continue
		}
		assert.True(t, strings.Contains(string(packageTable), "`"+p.name()+"`"), "the package table lacks %s", p.name())
	}
	for _, row := range layers {
		cell := "| `" + strings.Join(row, "`, `") + "` |"
		assert.True(t, strings.Contains(string(page), cell), "the layer table lacks %s", cell)
	}
	for _, folder := range slices.Concat(layers...) {
		if folder != "internal" {
			assert.True(t, strings.Contains(string(picture), folder+"/"), "the picture lacks %s", folder)
		}
	}
}
