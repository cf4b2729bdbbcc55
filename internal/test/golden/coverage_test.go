package golden

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// constantBlocks names, by package, one constant of each declaration that lists kinds of messages or
// records, or their flags.
var constantBlocks = map[string][]string{
	"gossip":            {"replyAccepted", "stampNotice", "flagDraining", "metaLayout"},
	"internal/pipeline": {"frameRequest"},
	"quorum":            {"forwardDone"},
	"peer":              {"OpRead", "flagReply"},
	"ring":              {"Users"},
	"storage/record":    {"SpaceData", "MetaPartitions", "HintReference"},
}

// Each type with a Wire method, and each constant in constantBlocks, must occur in the golden_test.go of
// its package.
func TestEveryMessageAndRecordHasASample(t *testing.T) {
	root := moduleRoot(t)
	blocksFound := map[string]int{}
	err := fs.WalkDir(os.DirFS(root), ".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		isHidden := dir != "." && strings.HasPrefix(entry.Name(), ".")
		if isHidden || dir == "internal/test" || entry.Name() == "testdata" {
			return fs.SkipDir
		}
		var needed []string
		for _, declaration := range declarations(t, filepath.Join(root, dir)) {
			if method, ok := declaration.(*ast.FuncDecl); ok && method.Recv != nil && method.Name.Name == "Wire" {
				needed = append(needed, receiverName(method))
			}
			constants := constantNames(declaration)
			if slices.ContainsFunc(constantBlocks[dir], func(name string) bool { return slices.Contains(constants, name) }) {
				needed = append(needed, constants...)
				blocksFound[dir]++
			}
		}
		used := identifiersInSamples(t, filepath.Join(root, dir))
		for _, name := range needed {
			if !used[name] {
				t.Errorf("%s.%s has no sample: add one to %s/golden_test.go", dir, name, dir)
			}
		}
		return nil
	})
	require.NoError(t, err)
	for dir, names := range constantBlocks {
		if blocksFound[dir] != len(names) {
			t.Errorf("%s: got %d constant blocks, want all of %v: update constantBlocks", dir, blocksFound[dir], names)
		}
	}
}

// Check finds recorded samples by the path of its package, so they must follow a package that moves.
func TestRecordedSamplesAreChecked(t *testing.T) {
	for _, release := range Releases(t) {
		files, err := os.ReadDir(filepath.Join(release, "samples"))
		require.NoError(t, err)
		for _, file := range files {
			dir := strings.ReplaceAll(strings.TrimSuffix(file.Name(), ".txt"), ".", "/")
			if !identifiersInSamples(t, filepath.Join(moduleRoot(t), dir))["TestGoldenSamples"] {
				t.Errorf("no test reads %s of release %s: if its package has moved, rename the file", file.Name(), filepath.Base(release))
			}
		}
	}
}

// declarations returns the top-level declarations of a package, without those of its tests.
func declarations(t *testing.T, dir string) (all []ast.Decl) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, entry := range entries {
		if strings.HasSuffix(entry.Name(), ".go") && !strings.HasSuffix(entry.Name(), "_test.go") {
			all = append(all, parseGoFile(t, filepath.Join(dir, entry.Name())).Decls...)
		}
	}
	return all
}

// identifiersInSamples returns the identifiers in the golden_test.go of a package, if it has one.
func identifiersInSamples(t *testing.T, dir string) map[string]bool {
	t.Helper()
	path := filepath.Join(dir, "golden_test.go")
	if _, err := os.Stat(path); err != nil {
		return nil
	}
	used := map[string]bool{}
	for node := range ast.Preorder(parseGoFile(t, path)) {
		if identifier, ok := node.(*ast.Ident); ok {
			used[identifier.Name] = true
		}
	}
	return used
}

func parseGoFile(t *testing.T, path string) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	return file
}

// constantNames returns the names in a declaration of constants, and nil for any other declaration.
func constantNames(declaration ast.Decl) (names []string) {
	block, ok := declaration.(*ast.GenDecl)
	if !ok || block.Tok != token.CONST {
		return nil
	}
	for _, spec := range block.Specs {
		for _, name := range spec.(*ast.ValueSpec).Names {
			names = append(names, name.Name)
		}
	}
	return names
}

// receiverName returns the name of the type that a method belongs to.
func receiverName(method *ast.FuncDecl) string {
	for node := range ast.Preorder(method.Recv.List[0].Type) {
		if identifier, ok := node.(*ast.Ident); ok {
			return identifier.Name
		}
	}
	return ""
}
