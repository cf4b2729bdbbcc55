package arch

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// markdownColumns is where prose is wrapped, so that a diff shows which sentence changed.
const markdownColumns = 100

// linkTarget is the part of a link that cannot be wrapped.
var linkTarget = regexp.MustCompile(`\]\([^)]*\)|https?://\S+`)

// Prose in Markdown is wrapped. Tables, code blocks and link targets cannot be, and source code has
// no limit.
func TestMarkdownIsWrapped(t *testing.T) {
	tree := os.DirFS(root)
	checked := 0
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && name != "." && strings.HasPrefix(entry.Name(), ".") {
			return fs.SkipDir
		}
		if path.Ext(name) != ".md" {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		checked++
		checkWrapped(t, name, string(text))
		return nil
	})
	require.NoError(t, err)
	if checked < 10 {
		t.Errorf("found only %d Markdown files, want at least 10", checked)
	}
}

func checkWrapped(t *testing.T, name, text string) {
	t.Helper()
	inCodeBlock := false
	for i, line := range strings.Split(text, "\n") {
		trimmed := strings.TrimSpace(line)
		if strings.HasPrefix(trimmed, "```") {
			inCodeBlock = !inCodeBlock
			continue
		}
		if inCodeBlock || strings.HasPrefix(trimmed, "|") {
			continue
		}
		columns := utf8.RuneCountInString(linkTarget.ReplaceAllString(line, "]"))
		if columns > markdownColumns {
			t.Errorf("%s:%d has %d columns: wrap it at %d", name, i+1, columns, markdownColumns)
		}
	}
}
