//go:build system && unix

package e2e

import (
	"cmp"
	"context"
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

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	libraries "github.com/rondodb/rondo/internal/test/clients"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/examples"
	"github.com/rondodb/rondo/node"
)

// after returns the text that follows a line of a page, such as a heading.
func after(t testing.TB, page, line string) string {
	t.Helper()
	b, err := os.ReadFile(page)
	require.NoError(t, err)
	_, text, found := strings.Cut(examples.InlineOutput(string(b)), line+"\n")
	if !found {
		t.Fatalf("%s has no line %q", page, line)
	}
	return text
}

// code returns the first code block in a language, or "" if there is none.
func code(text, language string) string {
	_, text, _ = strings.Cut(text, "\n```"+language+"\n")
	block, _, _ := strings.Cut(text, "\n```\n")
	return block
}

// allCode returns all code blocks of a page that are in a language, as one program.
func allCode(t testing.TB, page, language string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	program := joinCode(string(text), language)
	require.NotEmpty(t, program, "the %s blocks of %s", language, page)
	return program
}

// joinCode is allCode for a part of a page.
func joinCode(text, language string) string {
	var program strings.Builder
	for _, rest := range strings.Split(text, "\n```"+language+"\n")[1:] {
		block, _, _ := strings.Cut(rest, "\n```\n")
		program.WriteString(block + "\n\n")
	}
	return program.String()
}

// reader runs the examples in the documentation against a "rondo dev" cluster.
type reader struct {
	t         *testing.T
	addresses *strings.Replacer // from the usual ports to those of this cluster
}

func newReader(t *testing.T, devFlags ...string) reader {
	t.Helper()
	needProgram(t, "curl")
	dev := startDev(t, devFlags...)
	nodes, console := dev.readAddresses()
	t.Cleanup(func() {
		dev.interrupt()
		dev.end(shell.ExitOK, false)
	})
	return readerOf(t, nodes, console)
}

func needProgram(t *testing.T, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		effort.Missing(t, name+" is not installed")
	}
}

// readerOf returns a reader for a cluster with these URLs.
func readerOf(t *testing.T, nodes []string, console string) reader {
	host := func(url string) string { return strings.TrimPrefix(url, "http://") }
	return reader{t, strings.NewReplacer(
		"localhost:7069", host(console),
		"localhost:7070", host(nodes[0]),
		"127.0.0.1:7070", host(nodes[0]),
		"localhost:7080", host(nodes[1]),
		"127.0.0.1:7080", host(nodes[1]),
		"localhost:7090", host(nodes[2]),
		"127.0.0.1:7090", host(nodes[2]),
	)}
}

// run runs a command and returns its standard output.
func (r reader) run(dir, name string, args ...string) string {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), 3*time.Minute)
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

// prints checks that out contains the output shown in the code's "→" comments, in order, and no
// other API errors. "…" matches any text.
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
	// The failed operations of a transaction have codes too, but are part of one error.
	if n := strings.Count(out, `"code":`) - strings.Count(out, `{"index":`); n != errors {
		r.t.Errorf("%d errors, want %d:\n%s\n%s", n, errors, code, out)
	}
}

// imports are the packages that the Go parts of the recipes may use.
var imports = []string{
	"bytes", "crypto/rand", "encoding/json", "errors", "fmt", "maps", "os", "path", "slices", "time",
	"github.com/rondodb/rondo/api", "github.com/rondodb/rondo/client",
}

// goProgram assembles Go blocks into a program. The first block creates the client, and each of the
// others becomes the body of a function.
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

const guides = "../../../docs/guides/"

// guideRecipe is a section of a how-to guide that has code. The shell block runs first, because it
// configures the bucket that the other languages use.
type guideRecipe struct {
	title  string
	blocks map[string]string // by language, as named after the opening fence
}

// readGuideRecipes returns the recipes of all guides. It fails the test if a code block would not
// be run.
func readGuideRecipes(t *testing.T) []guideRecipe {
	t.Helper()
	pages, err := filepath.Glob(guides + "*.md")
	require.NoError(t, err)

	var recipes []guideRecipe
	for _, page := range pages {
		// connecting.md has the setup code for the recipes, and internal/test/dynamodb runs dynamodb.md.
		// The guide to a client has only one language, and testing.md starts its own node.
		name := filepath.Base(page)
		if slices.Contains([]string{"connecting.md", "dynamodb.md", "testing.md"}, name) || strings.HasSuffix(name, "-client.md") {
			continue
		}
		if slices.Contains(commandGuides, name) {
			continue
		}
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for section := range strings.SplitSeq(examples.InlineOutput(string(text)), "\n## ") {
			fences := strings.Count(section, "\n```")
			title, _, _ := strings.Cut(section, "\n")
			if fences == 0 || title == partitionRecipe {
				continue
			}
			blocks := map[string]string{}
			for _, language := range []string{"sh", "go", "python", "js"} {
				if block := code(section, language); block != "" {
					blocks[language] = block
				}
			}
			assert.NotEmpty(t, blocks["sh"], "%s, %q: the sh block", page, title)
			assert.NotEmpty(t, blocks["go"], "%s, %q: the go block", page, title)
			assert.Equal(t, 2*len(blocks), fences, "%s, %q: code fences, for one block per language", page, title)
			recipes = append(recipes, guideRecipe{title, blocks})
		}
	}
	if len(recipes) < 15 {
		t.Fatalf("recipes: got %d, want at least 15; have the guides moved?", len(recipes))
	}
	return recipes
}

// foreignData is what other applications write to the buckets of the recipes: keys that begin with
// a watched key, and siblings. It must not change what the recipes print.
const foreignData = `
curl -f -X PUT 'localhost:7070/v1/kv/flags/{shop,mobile,web}-staging' -d '{"dark":false,"search":false}'
for key in $(curl -f localhost:7070/v1/kv/catalog | jq -r '.keys[]'); do
  curl -f -X PUT "localhost:7070/v1/kv/catalog/$key" -H 'Rondo-Context: none' -d '{"price":1}'
done`

// The recipes in docs/guides print what the pages say, in every language that they show. So do the
// other examples of the clients.
func TestApplicationRecipes(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	recipes := readGuideRecipes(t)
	setup := after(t, guides+"connecting.md", "# Connect from curl, Python, JavaScript or Go")
	assert.NotContains(t, code(setup, "js"), "localhost:", "Node.js 18 may resolve localhost to ::1; use 127.0.0.1")
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "cat.jpg"), make([]byte, 5<<20), 0o600))

	for _, recipe := range recipes {
		r.prints(recipe.blocks["sh"], r.bash(dir, cliSetup()+recipe.blocks["sh"]))
	}

	t.Run("go", func(t *testing.T) {
		r := reader{t, r.addresses}
		r.bash(dir, foreignData)
		parts := []string{code(setup, "go"), allCode(t, guides+"go-client.md", "go")}
		for _, recipe := range recipes {
			parts = append(parts, recipe.blocks["go"])
		}
		source := r.save(dir, "main.go", goProgram(parts))
		binary := filepath.Join(dir, "recipes")
		r.run("", "go", "build", "-o", binary, source)
		r.prints(strings.Join(parts, "\n"), r.run(dir, binary))
	})

	t.Run("scripts", func(t *testing.T) {
		reader{t, r.addresses}.checkScripts(dir, setup, recipes)
	})
}

// commandGuides have only shell commands, which form one script for each page.
var commandGuides = []string{"import-export.md", "undo.md"}

func TestCommandGuides(t *testing.T) {
	t.Parallel()
	for _, name := range commandGuides {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(guides + name)
			require.NoError(t, err)
			script := joinCode(examples.InlineOutput(string(text)), "sh")
			require.Contains(t, script, "→")

			r := newReader(t)
			r.prints(script, r.bash(t.TempDir(), "exec 2>&1\n"+cliSetup()+script))
		})
	}
}

// cliSetup returns the line after which a script's "rondo" is the program under test, and uses the reader's cluster.
func cliSetup() string {
	return fmt.Sprintf("export PATH=%q:$PATH RONDO_NODE=http://localhost:7070\n", filepath.Dir(binary))
}

// partitionRecipe is the heading of the recipe that needs a cluster of its own.
const partitionRecipe = "Accept writes on both sides of a network partition"

// The recipe prints what the guide says, and the page on the paper quotes it correctly.
func TestPartitionedCart(t *testing.T) {
	t.Parallel()
	needProgram(t, "jq")
	script := joinCode(after(t, guides+"shopping-cart.md", "## "+partitionRecipe), "sh")
	r := newReader(t, "--nodes", "7")
	r.prints(script, r.bash("", script))

	excerpt := code(after(t, "../../../docs/design/dynamo.md", "## Always writable"), "sh")
	for line := range strings.Lines(excerpt) {
		assert.Contains(t, script, line)
	}
}

// checkScripts installs the Python and TypeScript clients in dir, and runs their examples there.
func (r reader) checkScripts(dir, setup string, recipes []guideRecipe) {
	t := r.t
	libraries.Need(t)
	require.NoError(t, libraries.Install(dir))
	scripts := []struct{ client, language, interpreter, file string }{
		{"python", "python", libraries.Python(), "recipe.py"},
		{"typescript", "js", "node", "recipe.mjs"},
	}
	// The guides configure their buckets once more here, so that the indexes are built long before the queries.
	for _, script := range scripts {
		var program string
		for _, heading := range []string{"## Connecting", "## Configuring buckets"} {
			program += code(after(t, guides+script.client+"-client.md", heading), script.language) + "\n"
		}
		r.run(dir, script.interpreter, r.save(dir, script.file, program))
	}
	r.checkTestingGuide(dir)

	for _, script := range scripts {
		r.bash(dir, foreignData)
		var programs []string
		for _, recipe := range recipes {
			if block := recipe.blocks[script.language]; block != "" {
				programs = append(programs, code(setup, script.language)+"\n\n"+block+"\n")
			}
		}
		assert.GreaterOrEqual(t, len(programs), 9, "recipes with a %s block", script.language)
		for _, page := range []string{
			"../../../client/" + script.client + "/README.md",
			guides + script.client + "-client.md",
		} {
			programs = append(programs, allCode(t, page, script.language))
		}
		for _, program := range programs {
			r.prints(program, r.run(dir, script.interpreter, r.save(dir, script.file, program)))
		}
	}
}

// checkTestingGuide runs the tests of that page with its script. The clients are installed in dir.
func (r reader) checkTestingGuide(dir string) {
	const page = guides + "testing.md"
	r.save(dir, "with-rondo.sh", allCode(r.t, page, "sh"))
	r.save(dir, "test_stock.py", allCode(r.t, page, "python"))
	r.save(dir, "stock.test.mjs", allCode(r.t, page, "js"))
	withRondo := func(command string) string {
		return r.bash(dir, fmt.Sprintf(`PATH=%q:$PATH sh with-rondo.sh %s 2>&1`, filepath.Dir(binary), command))
	}
	assert.Contains(r.t, withRondo(libraries.Python()+" -m unittest test_stock"), "Ran 1 test")
	assert.Contains(r.t, withRondo("node stock.test.mjs"), "pass 1")
}

// After the installation that the guide prints, "npm ci" installs the same package, without the clone.
func TestTypeScriptInstallation(t *testing.T) {
	t.Parallel()
	libraries.Need(t)
	tsc, err := exec.LookPath(cmp.Or(os.Getenv("TSC"), "tsc"))
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(filepath.Join(dir, "rondo/client/typescript"), os.DirFS("../../../client/typescript")))

	script := fmt.Sprintf(`export PATH=%q:$PATH npm_config_cache=$PWD/cache npm_config_offline=true npm_config_audit=false
rm -rf rondo/client/typescript/dist
mkdir app
cd app
echo '{}' > package.json
%s
rm -r ../rondo ../cache node_modules
npm ci
node --input-type=module -e 'import { VERSION } from "rondodb"; console.log("version", VERSION)'`,
		filepath.Dir(tsc), code(after(t, guides+"typescript-client.md", "## Installation"), "sh"))
	cmd := exec.CommandContext(t.Context(), "bash", "-euc", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	assert.Contains(t, string(out), "version "+node.Release)
	assert.FileExists(t, filepath.Join(dir, "app/node_modules/rondodb/LICENSE"))
}

// save writes a program that uses this cluster's addresses, and returns its path.
func (r reader) save(dir, name, program string) string {
	r.t.Helper()
	file := filepath.Join(dir, name)
	require.NoError(r.t, os.WriteFile(file, []byte(r.addresses.Replace(program)), 0o600))
	return file
}
