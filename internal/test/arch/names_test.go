package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	codeSpan = regexp.MustCompile("`([^`]+)`")
	// sourcePath matches a path such as storage/vclock, and captures its first element.
	sourcePath = regexp.MustCompile(`^([a-z]+)/[\w./]+$`)
	// exportedName matches an exported identifier, such as ProtocolMax or ring.Layout.
	exportedName = regexp.MustCompile(`^([a-z]+\.[A-Z]\w*|([A-Z][a-z]+){2,})(\.\w+)*$`)
)

// foreignNames look like Go identifiers, but are not declared in this repository.
var foreignNames = map[string]bool{"EventSource": true}

// Every source path and exported identifier in the contributors' documents exists.
func TestNamesInDocs(t *testing.T) {
	declared, files := declarations(t)
	tree := os.DirFS(root)
	pages, err := fs.Glob(tree, "docs/design/*.md")
	require.NoError(t, err)

	checked := 0
	for _, page := range append(pages, "CONTRIBUTING.md", "docs/releasing.md") {
		prose := fencedBlock.ReplaceAllString(readText(t, tree, page), "")
		for _, span := range codeSpan.FindAllStringSubmatch(prose, -1) {
			name := span[1]
			var exists bool
			switch path := sourcePath.FindStringSubmatch(name); {
			case path != nil && files[path[1]]:
				exists = files[name]
			case exportedName.MatchString(name) && !foreignNames[name]:
				exists = declares(declared, strings.Split(name, "."))
			default:
				continue
			}
			if !exists {
				t.Errorf("%s names %s, which does not exist", page, name)
			}
			checked++
		}
	}
	if checked < 50 {
		t.Errorf("found only %d names, want at least 50", checked)
	}
}

// declares reports whether one package declares every part of a qualified name.
func declares(declared map[string]map[string]bool, parts []string) bool {
next:
	for _, names := range declared {
		for _, part := range parts {
			if !names[part] {
				continue next
			}
		}
		return true
	}
	return false
}

// declarations returns the package name and declared identifiers of each directory, and the paths of
// all files and directories.
func declarations(t *testing.T) (declared map[string]map[string]bool, files map[string]bool) {
	t.Helper()
	declared, files = map[string]map[string]bool{}, map[string]bool{}
	tree := os.DirFS(root)
	err := fs.WalkDir(tree, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && len(path) > 1 && path[0] == '.':
			return fs.SkipDir
		}
		files[path] = true
		if d.IsDir() || !strings.HasSuffix(path, ".go") {
			return nil
		}
		b, err := fs.ReadFile(tree, path)
		if err != nil {
			return err
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, b, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		folder := filepath.Dir(path)
		if declared[folder] == nil {
			declared[folder] = map[string]bool{f.Name.Name: true}
		}
		names := declared[folder]
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				names[n.Name.Name] = true
				return false
			case *ast.TypeSpec:
				names[n.Name.Name] = true
			case *ast.ValueSpec:
				for _, id := range n.Names {
					names[id.Name] = true
				}
			case *ast.Field:
				for _, id := range n.Names {
					names[id.Name] = true
				}
			}
			return true
		})
		return nil
	})
	require.NoError(t, err)
	return declared, files
}
