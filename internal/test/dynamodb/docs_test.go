package dynamodb

import (
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/examples"
)

const (
	guide     = "docs/guides/dynamodb.md"
	reference = "docs/api/dynamodb.md"
)

// The documentation is true for a cluster like that of "rondo dev". The subtests share one.
func TestDocumentation(t *testing.T) {
	t.Parallel()
	runInParallel(t, startCluster(t), map[string]func(*testing.T, *cluster){
		"guide":      testGuide,
		"operations": testOperations,
	})
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	content, err := os.ReadFile(page)
	check(t, err)
	return examples.InlineOutput(string(content))
}

// section returns the text between a heading of the second level and the next one.
func section(t *testing.T, page, heading string) string {
	t.Helper()
	_, rest, found := strings.Cut(readPage(t, page), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	body, _, _ := strings.Cut(rest, "\n## ")
	return body
}

var codeBlock = regexp.MustCompile("(?ms)^```[a-z]*\n(.*?)^```$")

// example returns the only code block of a section.
func example(t *testing.T, page, heading string) string {
	t.Helper()
	blocks := codeBlock.FindAllStringSubmatch(section(t, page, heading), -1)
	if len(blocks) != 1 {
		t.Fatalf("%s, %q: found %d code blocks, want one", page, heading, len(blocks))
	}
	return blocks[0][1]
}

var promisedOutput = regexp.MustCompile(`(?m)→ (.*)$`)

// checkOutput checks that output has what the "→" comments of code show, in order. "…" matches any
// text, and all white space is alike.
func checkOutput(t *testing.T, code, output string) {
	t.Helper()
	promises := promisedOutput.FindAllStringSubmatch(code, -1)
	if len(promises) == 0 {
		t.Errorf("the example shows no output:\n%s", code)
	}
	rest := strings.Join(strings.Fields(output), " ")
	for _, promise := range promises {
		for part := range strings.SplitSeq(strings.Join(strings.Fields(promise[1]), " "), "…") {
			_, after, found := strings.Cut(rest, part)
			if !found {
				t.Errorf("printed no %q where the page says so:\n%s\n%s", part, code, output)
				return
			}
			rest = after
		}
	}
}

// runShellExample runs commands in dir, where "aws" is Debian's and "rondo" the program under test.
func runShellExample(t *testing.T, dir string, variables []string, script string) {
	t.Helper()
	requireDebianPackage(t, "awscli", debianAWS)
	programs := t.TempDir()
	check(t, os.Symlink(debianAWS, filepath.Join(programs, "aws")))
	check(t, os.Symlink(binary, filepath.Join(programs, "rondo")))
	variables = append(variables, "PATH="+programs+":"+os.Getenv("PATH"))
	checkOutput(t, script, run(t, dir, variables, "bash", "-euo", "pipefail", "-c", script))
}

// testGuide runs the examples of the guide in order, as a reader would.
func testGuide(t *testing.T, c *cluster) {
	requireBoto3(t)
	if count := len(codeBlock.FindAllString(readPage(t, guide), -1)); count != 6 {
		t.Errorf("%s has %d code blocks, but the tests run 6", guide, count)
	}

	addresses := strings.NewReplacer("http://localhost:7070", c.nodes[0].URL(), "localhost:7070", c.nodes[0].URL())
	code := func(heading string) string { return addresses.Replace(example(t, guide, heading)) }
	dir := t.TempDir()
	runShellExample(t, dir, nil, code("Create a table with the AWS CLI")+code("Update and query items")+code("See the table as a bucket"))

	script := code("Python")
	checkOutput(t, script, run(t, dir, c.environment(anybody), debianPython, "-c", script))

	program := code("Go")
	source := filepath.Join(dir, "main.go")
	check(t, os.WriteFile(source, []byte(program), 0o600))
	run(t, moduleDir, nil, "go", "build", "-o", filepath.Join(dir, "example"), source)
	checkOutput(t, program, run(t, dir, c.environment(anybody), filepath.Join(dir, "example")))
}

// testGuideWithCredentials runs the guide's example for a secured cluster.
func testGuideWithCredentials(t *testing.T, c *cluster) {
	createTable(t, c.connect(t, 0, c.addUser(t, "operator", "admin")), "music")
	node := c.nodes[0]
	script := strings.ReplaceAll(example(t, guide, "Connect to a secured cluster"), "https://n1:7070", node.URL())
	variables := []string{"RONDO_NODE=" + node.URL(), "RONDO_SECRET_FILE=" + node.SecretFile}
	runShellExample(t, t.TempDir(), variables, script)
}

var (
	// operationsRow captures the first two cells of a row in the table of operations.
	operationsRow = regexp.MustCompile("(?m)^\\| (`.*?) \\| (Supported|Refused) \\|")
	operationName = regexp.MustCompile("`([A-Za-z]+)`")
)

// testOperations checks that the table of operations has all that the SDKs know, and that the nodes
// refuse exactly those that it says.
func testOperations(t *testing.T, c *cluster) {
	documented := map[string]bool{}
	for _, row := range operationsRow.FindAllStringSubmatch(section(t, reference, "Operations"), -1) {
		for _, name := range operationName.FindAllStringSubmatch(row[1], -1) {
			operation := name[1]
			if documented[operation] {
				t.Errorf("%s is listed twice", operation)
			}
			documented[operation] = true

			response, err := http.DefaultClient.Do(newRequest(t, c, operation, "{}"))
			check(t, err)
			status, body := readResponse(t, response)
			isRefused := status == http.StatusBadRequest && strings.Contains(body, "#UnknownOperationException")
			assert.Equal(t, row[2] == "Refused", isRefused, "%s is listed as %q, and returns %s", operation, row[2], body)
			assert.Less(t, status, http.StatusInternalServerError, "%s: %s", operation, body)
		}
	}

	known := operationsOfSDKs(t)
	for operation := range known {
		if !documented[operation] {
			t.Errorf("%s does not list %s", reference, operation)
		}
	}
	for operation := range documented {
		if !known[operation] {
			t.Errorf("%s lists %s, which no SDK has", reference, operation)
		}
	}
}

// operationsOfSDKs returns the operations in botocore's service model and in the SDK for Go.
func operationsOfSDKs(t *testing.T) map[string]bool {
	requireBoto3(t)
	const script = `import botocore.session; print(*botocore.session.Session().get_service_model("dynamodb").operation_names)`
	operations := map[string]bool{}
	for _, name := range strings.Fields(run(t, "", nil, debianPython, "-c", script)) {
		operations[name] = true
	}
	for method := range reflect.TypeFor[*dynamodb.Client]().Methods() {
		if method.Type.IsVariadic() { // each operation takes options
			operations[method.Name] = true
		}
	}
	return operations
}
