package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// mirrors lists pairs of structs that look like duplicates, with the reason why they are not.
var mirrors = map[string]string{
	"cmd/rondo/cli.listFlags quorum.ListOptions":                      "command-line flags; the CLI is a client and must not import quorum",
	"httpapi/metrics.DurationHistogram storage/engine/disk.Histogram": "metrics know nothing of the store, nor it of them",
	"quorum/replica.LocalWrite storage.Write":                         "one type without a name",
}

// Each type is defined once: code that passes a value along uses its owner's type, or that of
// package api. Two structs count as duplicates if most of their fields have the same names and
// types.
func TestNoMirroredTypes(t *testing.T) {
	structs := map[string]map[string]string{} // by package and name: the types of the fields
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && len(path) > 1 && path[0] == '.':
			return fs.SkipDir
		case d.IsDir() && slices.Contains(testOnly, path):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file := filepath.Join(root, path)
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if named, ok := n.(*ast.TypeSpec); ok {
				if s, ok := named.Type.(*ast.StructType); ok {
					structs[filepath.Dir(path)+"."+named.Name.Name] = fieldsOf(s)
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(structs) < 100 {
		t.Fatalf("only %d structs were found", len(structs))
	}
	found := map[string]bool{}
	names := slices.Sorted(maps.Keys(structs))
	for i, a := range names {
		for _, b := range names[i+1:] {
			if !alike(structs[a], structs[b]) {
				continue
			}
			found[a+" "+b] = true
			if mirrors[a+" "+b] == "" {
				t.Errorf("%s and %s have the same fields: keep one of them, or say in mirrors why not", a, b)
			}
		}
	}
	for pair := range mirrors {
		if !found[pair] {
			t.Errorf("%s do not look alike any more: take them off the list", pair)
		}
	}
}

// fieldsOf maps each field's name to its type, in lower case and without the package. Atomic types
// stay distinct, because a struct that has them cannot be copied.
func fieldsOf(s *ast.StructType) map[string]string {
	fields := map[string]string{}
	for _, f := range s.Fields.List {
		kind := types.ExprString(f.Type)
		if !strings.HasPrefix(kind, "atomic.") {
			kind = strings.ToLower(kind[strings.LastIndexByte(kind, '.')+1:])
		}
		for _, name := range f.Names {
			fields[strings.ToLower(name.Name)] = kind
		}
	}
	return fields
}

// alike reports whether two structs share at least four fields, which are at least 70 % of the
// smaller struct and half of the larger. Three fields can match by chance.
func alike(a, b map[string]string) bool {
	shared := 0
	for name, kind := range a {
		if b[name] == kind {
			shared++
		}
	}
	return shared >= 4 && 10*shared >= 7*min(len(a), len(b)) && 2*shared >= max(len(a), len(b))
}
