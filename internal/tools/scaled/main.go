// Command scaled prints a pattern for "go test -run" that matches the tests whose work depends on
// RONDO_EFFORT, and then the directories that have such tests. After the quick level has passed, only
// these need to run again at a higher one. It prints nothing if there are none.
//
//	scaled DIRECTORY...
//
// A test depends on the effort if it calls one of scalingFunctions, directly or through other
// declarations in the test files of its directory. Declarations are matched by name alone, so the
// pattern may match more tests than necessary.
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

// scalingFunctions do more at a higher effort. effort.Current is not among them: it only names the
// level, in a message that nearly every test of package node can print.
var scalingFunctions = []string{"effort.AtLeast", "effort.Pick", "effort.PickNightly", "effort.Require", "rapid.Check", "rapid.MakeCheck"}

func main() {
	var tests, dirs []string
	for _, dir := range os.Args[1:] {
		found, err := scaledTests(dir)
		if err != nil {
			log.Fatal(err)
		}
		if len(found) > 0 {
			tests = append(tests, found...)
			dirs = append(dirs, dir)
		}
	}
	if len(tests) > 0 {
		slices.Sort(tests)
		fmt.Printf("^(%s)$ %s\n", strings.Join(slices.Compact(tests), "|"), strings.Join(dirs, " "))
	}
}

// scaledTests returns the tests of a directory that depend on the effort.
func scaledTests(dir string) ([]string, error) {
	uses, err := namesUsed(dir)
	if err != nil {
		return nil, err
	}
	var tests []string
	for name := range dependents(uses, scalingFunctions...) {
		if strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz") {
			tests = append(tests, name)
		}
	}
	return tests, nil
}

// namesUsed returns the identifiers in each top-level function and variable of a directory's test
// files, including qualified ones such as effort.Pick.
func namesUsed(dir string) (map[string][]string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}
	uses := map[string][]string{}
	record := func(name string, declaration ast.Node) {
		for node := range ast.Preorder(declaration) {
			switch node := node.(type) {
			case *ast.Ident:
				uses[name] = append(uses[name], node.Name)
			case *ast.SelectorExpr:
				if qualifier, ok := node.X.(*ast.Ident); ok {
					uses[name] = append(uses[name], qualifier.Name+"."+node.Sel.Name)
				}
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
