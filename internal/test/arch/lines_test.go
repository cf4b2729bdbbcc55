package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// columns is how long a line may be, where a tab counts as four.
const columns = 100

var (
	// linkTarget is the part of a link that cannot be broken.
	linkTarget = regexp.MustCompile(`\]\([^)]*\)|https?://\S+`)
	// tableRow is one literal on a line of its own, with its key.
	tableRow = regexp.MustCompile("^\\s*(([\\w.]+|\"[^\"]*\"|`[^`]*`):\\s*)?\\{.*\\},(\\s*//.*)?$")
)

// Lines are short, so that a diff shows what has changed. Rows of tables and the targets of links
// cannot be broken; nor can blocks of code in Markdown, and what tests have in raw strings.
func TestLines(t *testing.T) {
	files := map[string]int{}
	err := fs.WalkDir(os.DirFS("../../.."), ".", func(path string, d fs.DirEntry, err error) error {
		ext := filepath.Ext(path)
		if err != nil || d.IsDir() && len(path) > 1 && path[0] == '.' {
			return errOr(err, fs.SkipDir)
		}
		if !slices.Contains([]string{".md", ".go", ".js", ".css"}, ext) {
			return nil
		}
		files[ext]++
		b, err := os.ReadFile(filepath.Join("../../..", path))
		if err != nil {
			return err
		}
		whole := func(*testing.T, string, string) map[int]bool { return nil }
		switch ext {
		case ".md":
			whole = codeBlocks
		case ".go":
			whole = unbreakable
		}
		skip := whole(t, path, string(b))
		for i, line := range strings.Split(string(b), "\n") {
			line = strings.ReplaceAll(linkTarget.ReplaceAllString(line, "]"), "\t", "    ")
			n := utf8.RuneCountInString(line)
			if n > columns && !skip[i+1] {
				t.Errorf("%s:%d has %d columns, at most %d: break the line", path, i+1, n, columns)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if files[".md"] < 10 || files[".go"] < 100 {
		t.Errorf("only these files were found: %v", files)
	}
}

func errOr(err, other error) error {
	if err != nil {
		return err
	}
	return other
}

// codeBlocks are the lines of Markdown that are code or rows of a table.
func codeBlocks(_ *testing.T, _, text string) map[int]bool {
	lines, code := map[int]bool{}, false
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		fence := strings.HasPrefix(line, "```")
		code = code != fence
		lines[i+1] = code || fence || strings.HasPrefix(line, "|")
	}
	return lines
}

// unbreakable are the lines of a Go file that are rows of a table, or data of a test, or set as
// they are in a comment.
func unbreakable(t *testing.T, path, text string) map[int]bool {
	lines := map[int]bool{}
	for i, line := range strings.Split(text, "\n") {
		lines[i+1] = tableRow.MatchString(line) || strings.HasPrefix(line, "//\t")
	}
	if !strings.HasSuffix(path, "_test.go") {
		return lines
	}
	files := token.NewFileSet()
	f, err := parser.ParseFile(files, path, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(f, func(n ast.Node) bool {
		if s, ok := n.(*ast.BasicLit); ok && s.Value[0] == '`' {
			for l := files.Position(s.Pos()).Line; l <= files.Position(s.End()).Line; l++ {
				lines[l] = true
			}
		}
		return true
	})
	return lines
}
