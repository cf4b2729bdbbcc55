//go:build system && unix

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
)

// after returns what follows a line of a page, such as a heading.
func after(t testing.TB, page, line string) string {
	t.Helper()
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	_, text, found := strings.Cut(string(b), line+"\n")
	if !found {
		t.Fatalf("%s has no line %q", page, line)
	}
	return text
}

// code returns the first block in a language, "" if there is none.
func code(text, language string) string {
	_, text, _ = strings.Cut(text, "\n```"+language+"\n")
	block, _, _ := strings.Cut(text, "\n```\n")
	return block
}

// reader follows a page of the documentation, against a cluster of "rondo dev".
type reader struct {
	t         *testing.T
	addresses *strings.Replacer // from the usual ports to those of this cluster
}

func newReader(t *testing.T) reader {
	t.Helper()
	if _, err := exec.LookPath("curl"); err != nil {
		effort.Missing(t, "there is no curl")
	}
	dev := startDev(t)
	nodes, console := dev.readAddresses()
	t.Cleanup(func() {
		dev.interrupt()
		dev.end(shell.ExitOK, false)
	})
	host := func(url string) string { return strings.TrimPrefix(url, "http://") }
	return reader{t, strings.NewReplacer(
		"localhost:7069", host(console),
		"localhost:7070", host(nodes[0]),
		"localhost:7080", host(nodes[1]),
		"localhost:7090", host(nodes[2]),
	)}
}

// run returns what a command prints.
func (r reader) run(dir, name string, args ...string) string {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	var errors strings.Builder
	cmd.Stderr = &errors
	out, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%v: %s%s", err, out, errors.String())
	}
	return string(out)
}

// bash runs commands of a page.
func (r reader) bash(dir, script string) string {
	r.t.Helper()
	return r.run(dir, "bash", "-euo", "pipefail", "-c", r.addresses.Replace(script))
}

var promised = regexp.MustCompile(`(?m)→ (.*)$`)

// prints wants that code has printed what its comments say, in this order, and no other errors.
// "…" stands for anything.
func (r reader) prints(code, out string) {
	r.t.Helper()
	rest, errors := out, 0
	for _, m := range promised.FindAllStringSubmatch(code, -1) {
		errors += strings.Count(m[1], `"code":`)
		for part := range strings.SplitSeq(m[1], "…") {
			_, after, found := strings.Cut(rest, part)
			if !found {
				r.t.Errorf("printed no %q where the page says so:\n%s\n%s", part, code, out)
				return
			}
			rest = after
		}
	}
	if n := strings.Count(out, `"code":`); n != errors {
		r.t.Errorf("%d errors, want %d:\n%s\n%s", n, errors, code, out)
	}
}

// The README's examples print what it says, from the first write to the restart of the killed node.
// deploy.TestCompose covers the section after them.
func TestReadme(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	examples, _, _ := strings.Cut(after(t, "../../../README.md", "## Write and read"), "\n## Docker Compose\n")
	blocks := shellBlock.FindAllStringSubmatch(examples, -1)
	if len(blocks) < 4 {
		t.Fatalf("found only %d examples; have the headings changed?", len(blocks))
	}
	for _, block := range blocks {
		r.prints(block[1], r.bash("", block[1]))
	}
}

// The tour counts every view, and shows a conflict even to somebody who runs the example twice.
func TestTour(t *testing.T) {
	t.Parallel()
	const tour = "../../../docs/tour.md"
	r := newReader(t)
	views := code(after(t, tour, "## Counters"), "sh")
	r.prints(views, r.bash("", views))

	conflict := code(after(t, tour, "## Conflicts"), "sh")
	out := r.bash("", conflict+"\n"+conflict)
	var versions []int // in each response
	for d := json.NewDecoder(strings.NewReader(out)); d.More(); {
		var response struct{ Values []json.RawMessage }
		if err := d.Decode(&response); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		versions = append(versions, len(response.Values))
	}
	if want := []int{0, 0, 0, 2, 0, 0, 0, 0, 2, 0}; !slices.Equal(versions, want) {
		t.Errorf("got %v versions in the responses, want %v: %s", versions, want, out)
	}
}

// imports are the packages that the Go parts of the recipes may use.
var imports = []string{
	"bytes", "crypto/rand", "encoding/json", "fmt", "maps", "os", "path", "slices", "time",
	"github.com/rondodb/rondo/api", "github.com/rondodb/rondo/client",
}

// goProgram makes a program of the Go parts of a page. Each is the body of a function, but for the
// first one, which connects.
func goProgram(parts []string) string {
	body := parts[0]
	for _, part := range parts[1:] {
		body += "\nif err := func() error {\n" + part + "\nreturn nil\n}(); err != nil {\n" +
			"return err\n}\n"
	}
	head := "package main\nimport \"context\"\nimport \"log\"\n"
	for _, name := range imports {
		if regexp.MustCompile(`\b` + path.Base(name) + `\.[A-Z]`).MatchString(body) {
			head += fmt.Sprintf("import %q\n", name)
		}
	}
	return head + `
func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
` + body + "\nreturn nil\n}\n"
}

// The recipes of docs/build.md print what the page says, all in the shell and then all in Go.
func TestApplicationRecipes(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "cat.jpg"), make([]byte, 5<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	var parts []string // in Go
	for i, recipe := range strings.Split(after(t, "../../../docs/build.md", "# How do I …"), "\n## ") {
		commands, program := code(recipe, "sh"), code(recipe, "go")
		if program != "" {
			parts = append(parts, program)
		}
		if fences := strings.Count(recipe, "\n```"); i > 0 && fences > 0 &&
			(fences != 4 || commands == "" || program == "") {
			t.Errorf("want one part for the shell and one in Go: %s", recipe)
		}
		r.prints(commands, r.bash(dir, commands))
	}
	source, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "recipes")
	if err := os.WriteFile(source, []byte(r.addresses.Replace(goProgram(parts))), 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("", "go", "build", "-o", binary, source)
	r.prints(strings.Join(parts, "\n"), r.run(dir, binary))
}
