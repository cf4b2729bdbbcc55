// Command scaled prints a pattern for "go test -run" that matches the tests whose work depends on
// RONDO_EFFORT. After the quick level has passed, only these need to run again at a higher one.
//
//	scaled DIRECTORY...
//
// A test depends on the effort if it uses package effort or rapid, whose number of checks is set by
// the effort, directly or through other declarations in the test files of its directory.
// Declarations are matched by name alone, so the pattern may match more tests than necessary.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	var tests []string
	for _, dir := range os.Args[1:] {
		uses, err := namesUsed(dir)
		if err != nil {
			log.Fatal(err)
		}
		for name := range dependents(uses, "effort", "rapid") {
			if strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz") {
				tests = append(tests, name)
			}
		}
	}
	if len(tests) == 0 {
		log.Fatal("no test depends on the effort")
	}
	slices.Sort(tests)
	fmt.Printf("^(%s)$\n", strings.Join(slices.Compact(tests), "|"))
}

// namesUsed returns the identifiers in each top-level function and variable of a directory's test
// files.
func namesUsed(dir string) (map[string][]string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}
	uses := map[string][]string{}
	record := func(name string, declaration ast.Node) {
		for node := range ast.Preorder(declaration) {
			if identifier, ok := node.(*ast.Ident); ok {
				uses[name] = append(uses[name], identifier.Name)
			}
		}
	}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.FuncDecl:
				record(node.Name.Name, node)
				return false
			case *ast.ValueSpec:
				for _, name := range node.Names {
					record(name.Name, node)
				}
			}
			return true
		})
	}
	return uses, nil
}

// dependents returns the roots, and all declarations that use one of them, directly or indirectly.
func dependents(uses map[string][]string, roots ...string) map[string]bool {
	found := map[string]bool{}
	for _, root := range roots {
		found[root] = true
	}
	for grown := true; grown; {
		grown = false
		for name, used := range uses {
			if !found[name] && slices.ContainsFunc(used, func(other string) bool { return found[other] }) {
				found[name] = true
				grown = true
			}
		}
	}
	return found
}
