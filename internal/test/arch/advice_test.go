package arch

import (
	"encoding/json"
	"go/scanner"
	"go/token"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	notServerCode = regexp.MustCompile(`^(cmd|client|deploy|internal/test|internal/tools)/|_test\.go$`)
	flagInText    = regexp.MustCompile(`--([a-z][a-z-]*)`)
	commandInText = regexp.MustCompile(`\brondo ([a-z-]+)[^);]*`) // with its arguments
	requestInText = regexp.MustCompile(`\b(GET|PUT|POST|PATCH|DELETE) (/[\w/.%\[\]-]*[\w/])`)
)

// settingsFiles hold the help of the flags, and the errors to which node.LoadConfig adds the variables.
var settingsFiles = []string{"node/settings.go", "node/config.go", "node/backup.go"}

// Many users have only curl and a Compose file. A message of the server that recommends a command must
// also name a request that exists, and one that mentions a setting must name its variable.
func TestAdviceNeedsNoCLI(t *testing.T) {
	tree := os.DirFS(root)
	commands := readText(t, tree, "docs/commands.md")
	settings := readText(t, tree, "docs/settings.md")
	require.Contains(t, commands, "[`rondo status`]")
	require.Contains(t, settings, "`RONDO_BACKUP_TO`")
	routes := routesPattern(t)

	for file, messages := range serverMessages(t) {
		for _, message := range messages {
			requests := requestInText.FindAllString(message, -1)
			for _, request := range requests {
				isPrefix := strings.HasSuffix(request, "/") // the rest is not in this literal
				assert.True(t, isPrefix || routes.MatchString(request), "%s: there is no route %s", file, request)
			}
			for _, command := range commandInText.FindAllStringSubmatch(message, -1) {
				isCommand := strings.Contains(commands, "[`rondo "+command[1]+"`]")
				hasOwnField := file == "httpapi/advice/choices.go" // api.Choice.Request
				if isCommand && !hasOwnField {
					assert.NotEmpty(t, requests, "%s: name the request too: %s", file, message)
				}
			}
			for _, flag := range flagInText.FindAllStringSubmatch(commandInText.ReplaceAllString(message, ""), -1) {
				field := strings.ReplaceAll(flag[1], "-", "_")
				variable := "RONDO_" + strings.ToUpper(field)
				isRequestOption := field == "accept_loss" && strings.Contains(message, field)
				if strings.Contains(settings, "`"+variable+"`") && !isRequestOption {
					assert.Contains(t, message, variable, file)
				}
			}
		}
	}
}

// routesPattern matches the method and path of each operation of the API.
func routesPattern(t *testing.T) *regexp.Regexp {
	var description struct {
		Paths map[string]map[string]json.RawMessage
	}
	require.NoError(t, json.Unmarshal([]byte(readText(t, os.DirFS(root), "httpapi/openapi.json")), &description))
	parameter := regexp.MustCompile(`\{\w+\}`)
	var routes []string
	for path, operations := range description.Paths {
		for method := range operations {
			routes = append(routes, strings.ToUpper(method)+" "+parameter.ReplaceAllString(path, "[^/]+"))
		}
	}
	return regexp.MustCompile("^(" + strings.Join(routes, "|") + ")$")
}

// serverMessages returns the string literals of the server and the lines of its help pages, by file.
func serverMessages(t *testing.T) map[string][]string {
	const helpPages = "httpapi/problem/problems.txt"
	tree := os.DirFS(root)
	messages := map[string][]string{helpPages: strings.Split(readText(t, tree, helpPages), "\n")}
	for _, file := range filesWithExtension(t, tree, ".go") {
		if notServerCode.MatchString(file) || slices.Contains(settingsFiles, file) {
			continue
		}
		source := []byte(readText(t, tree, file))
		var tokens scanner.Scanner
		tokens.Init(token.NewFileSet().AddFile(file, -1, len(source)), source, nil, 0)
		for _, kind, literal := tokens.Scan(); kind != token.EOF; _, kind, literal = tokens.Scan() {
			if kind == token.STRING {
				text, err := strconv.Unquote(literal)
				require.NoError(t, err, file)
				messages[file] = append(messages[file], text)
			}
		}
	}
	require.Contains(t, messages, "node/status.go")
	return messages
}
