package golden

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Nothing that a release has offered as stable may disappear or change its type. The lists come from the
// OpenAPI document and the generated reference pages, which other tests compare with the code.
func TestGoldenInterfaces(t *testing.T) {
	root := moduleRoot(t)
	current := items{}
	current.addHTTPAPI(t, filepath.Join(root, "httpapi", "openapi.json"))
	current.addCommands(t, filepath.Join(root, "docs"))
	current.addTableRows(t, "setting", filepath.Join(root, "docs", "settings.md"), settingRow)
	current.addTableRows(t, "metric", filepath.Join(root, "docs", "metrics.md"), metricRow)
	current.addGoPackage(t, filepath.Join(root, "api"))
	current.addGoPackage(t, filepath.Join(root, "client"))

	maps.DeleteFunc(current, func(item string, _ bool) bool {
		return previewItem.MatchString(item) || internalItem.MatchString(item)
	})

	// If the form of a source changed, new releases would record nothing from it.
	for _, example := range []string{
		"http GET /v1/kv/{bucket}/{key} query r",
		"http GET /v1/kv/{bucket}/{key} 200 application/json .receipt.replied: integer",
		`http error .code: "key_not_found"`,
		"command rondo restore --dry-run",
		"command rondo ring add --accept-loss",
		"command rondo --node",
		"setting secret-file",
		"metric rondo_http_requests_total counter",
		"go client.New func(Config) (*Client, error)",
		"go api.Bucket.N int `json:\"n\"`",
	} {
		if !current[example] {
			t.Errorf("the list of interfaces lacks %s", example)
		}
	}

	const file = "interfaces.txt"
	WriteFile(t, filepath.Join(Output(t), file), []byte(strings.Join(slices.Sorted(maps.Keys(current)), "\n")+"\n"))
	for _, release := range Releases(t) {
		for line := range strings.Lines(string(ReadFile(t, filepath.Join(release, file)))) {
			item := strings.TrimSuffix(line, "\n")
			if !current[item] && !removedItem.MatchString(item) {
				t.Errorf("release %s has %q, which is gone or has changed: see docs/stability.md", filepath.Base(release), item)
			}
		}
	}
}

// previewItem matches the items of the previews in docs/stability.md, which a release does not record.
var previewItem = regexp.MustCompile(strings.Join([]string{
	`[Rr]egion|: "(local|each)"$|^go api\.Role(Of|Primary|Replica)\b`,
	`dynamodb|access[_-]key|AccessKey|encrypted-disks|\.table: |\.Bucket\.Table `,
	`[Pp]ipelin`,
	`/v1/(advice|history)\b|^command rondo advise\b|^go api\.((Bucket)?Advice|Choice|(Node)?History)`,
	`keep[_-]changes|KeepChanges|rondo_change_log_|/v1/watch/.*\.(reason|more)\b|watch --since`,
	`^go (api\.(Reset\w+|WatchEvent\.(Reason|More))|client\.(Client\.Changes|Change\w*))\b`,
	`/v1/digests/|[Ss]ector|^go api\.(Digests|UnknownDigest)\b`,
	`/v1/cluster/(txn-logs|lineage|backup)\b|^go api\.(TxnLog|Lineage|BackupSecret|SealedUsers|LastBackup)`,
	`POST /v1/kv/\{bucket\} (query large|request \S+ \[\]\.(restore|values|if_missing|if_unchanged|saved_at))\b|ignore_read_only`,
	`^go api\.(Operation\.(Restore|IfMissing|IfUnchanged|SavedAt|IgnoreReadOnly)|Versions|MaxRestoreBytes|MaxMerged\w+)\b`,
}, "|"))

// internalItem matches the items under "What is not stable" in docs/stability.md.
var internalItem = regexp.MustCompile(strings.Join([]string{
	`^go api\.(Append\w+|ArrayElements|ObjectFields|CheckJSON|DecodeBase64|GrowForVersions|HasLineBreak|IsCompactText) `,
	`^go (api\.ParseKeepUntil|client\.Client\.(WithDefaultTimeout|WithoutOverloadRetries)) `,
	`/v1/node .*\b(merkle|incarnation)\b|^go api\.(MerkleTree|PeerSync|Node\.(Merkle|Incarnation))\b`,
	`/v1/explain/.*\.(clock|digest)\b|^go api\.(ClockEntry|ReplicaState\.(Clock|Digest))\b`,
	`^metric rondo_(leveldb|store_table)_`,
}, "|"))

// removedItem matches the items whose removal has an upgrade step in CHANGELOG.md.
var removedItem = regexp.MustCompile(`^(go api\.DefaultMaxPause|metric rondo_writes_paused gauge)$`)

// items is a set of lines of interfaces.txt.
type items map[string]bool

func (s items) add(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

var (
	settingRow  = regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|")
	metricRow   = regexp.MustCompile("(?m)^\\| `(rondo_\\w+)` \\| (\\w+) \\|")
	flagRow     = regexp.MustCompile("(?m)^\\| `(?:(-\\w), )?(--[\\w-]+)")
	sharedFlags = regexp.MustCompile(`(?s)\n\[Shared flags\].*?\n\n`) // the paragraph of a command that lists them
	sharedFlag  = regexp.MustCompile("`(?:(-\\w), )?(--[\\w-]+)`")
	testCommand = regexp.MustCompile(`^rondo (dev|bench|verify)\b`) // these are not stable
)

func (s items) addTableRows(t *testing.T, kind, page string, row *regexp.Regexp) {
	for _, match := range row.FindAllStringSubmatch(string(ReadFile(t, page)), -1) {
		s.add("%s %s", kind, strings.Join(match[1:], " "))
	}
}

func (s items) addCommands(t *testing.T, docs string) {
	// The overview ends with the shared flags, which belong only to the commands that list them.
	overview, _, _ := strings.Cut(string(ReadFile(t, filepath.Join(docs, "commands.md"))), "\n## Shared flags\n")
	s.addFlags("rondo", overview)
	pages, err := filepath.Glob(filepath.Join(docs, "commands", "*.md"))
	require.NoError(t, err)
	for _, page := range pages {
		for _, section := range strings.Split(string(ReadFile(t, page)), "\n## ")[1:] {
			command, text, _ := strings.Cut(section, "\n")
			if strings.HasPrefix(command, "rondo ") && !testCommand.MatchString(command) {
				s.addFlags(command, text)
			}
		}
	}
}

func (s items) addFlags(command, text string) {
	s.add("command %s", command)
	ownFlags := flagRow.FindAllStringSubmatch(text, -1)
	listedFlags := sharedFlag.FindAllStringSubmatch(sharedFlags.FindString(text), -1)
	for _, match := range slices.Concat(ownFlags, listedFlags) {
		s.add("command %s %s", command, match[2])
		if match[1] != "" {
			s.add("command %s %s", command, match[1])
		}
	}
}

// object is a part of the OpenAPI document.
type object = map[string]any

// openAPI lists the contents of an OpenAPI document. It follows references, so that the names of
// components may change.
type openAPI struct {
	items
	document object
}

func (s items) addHTTPAPI(t *testing.T, file string) {
	api := openAPI{items: s}
	require.NoError(t, json.Unmarshal(ReadFile(t, file), &api.document))
	api.addSchema("http error ", object{"$ref": "#/components/schemas/Problem"})
	for path, value := range api.resolve(api.document["paths"]) {
		isStable := strings.HasPrefix(path, "/v1/") || slices.Contains([]string{"/livez", "/readyz", "/metrics", "/openapi.json"}, path)
		if !isStable {
			continue
		}
		operations := api.resolve(value)
		for _, method := range []string{"get", "head", "put", "post", "patch", "delete"} {
			if operation := api.resolve(operations[method]); operation != nil {
				api.addOperation("http "+strings.ToUpper(method)+" "+path, operation)
			}
		}
	}
}

// resolve returns an object, or the one that it refers to. It returns nil for any other value.
func (api openAPI) resolve(value any) object {
	resolved, _ := value.(object)
	reference, ok := resolved["$ref"].(string)
	if !ok {
		return resolved
	}
	resolved = api.document
	for _, name := range strings.Split(reference, "/")[1:] {
		resolved = api.resolve(resolved[name])
	}
	return resolved
}

func (api openAPI) addOperation(route string, operation object) {
	api.add("%s", route)
	for _, value := range listOf(operation["parameters"]) {
		parameter := api.resolve(value)
		api.add("%s %s %s", route, parameter["in"], parameter["name"])
	}
	api.addContent(route+" request", api.resolve(operation["requestBody"]))
	for status, value := range api.resolve(operation["responses"]) {
		if status >= "400" {
			continue // all errors have one schema
		}
		response := api.resolve(value)
		api.add("%s %s", route, status)
		for name := range api.resolve(response["headers"]) {
			api.add("%s %s header %s", route, status, name)
		}
		api.addContent(route+" "+status, response)
	}
}

func (api openAPI) addContent(prefix string, body object) {
	for mediaType, content := range api.resolve(body["content"]) {
		api.addSchema(prefix+" "+mediaType+" ", api.resolve(content)["schema"])
	}
}

// addSchema adds the types and enumerated values of a schema and of all its fields.
func (api openAPI) addSchema(path string, value any) {
	schema := api.resolve(value)
	if schema == nil {
		return
	}
	for _, name := range listOf(schema["type"]) {
		api.add("%s: %s", path, name)
	}
	for _, allowed := range listOf(schema["enum"]) {
		api.add("%s: %#v", path, allowed)
	}
	for name, field := range api.resolve(schema["properties"]) {
		api.addSchema(path+"."+name, field)
		if api.resolve(field)["type"] == nil {
			api.add("%s.%s", path, name)
		}
	}
	api.addSchema(path+"[]", schema["items"])
	api.addSchema(path+".*", schema["additionalProperties"])
	for _, part := range slices.Concat(listOf(schema["oneOf"]), listOf(schema["anyOf"]), listOf(schema["allOf"])) {
		api.addSchema(path, part)
	}
}

// listOf returns the elements of a JSON array, or a single value as a list.
func listOf(value any) []any {
	if list, ok := value.([]any); ok || value == nil {
		return list
	}
	return []any{value}
}

// addGoPackage adds the exported names of a package, with the types of its functions and fields.
func (s items) addGoPackage(t *testing.T, dir string) {
	prefix := "go " + filepath.Base(dir) + "."
	for _, declaration := range declarations(t, dir) {
		switch declaration := declaration.(type) {
		case *ast.FuncDecl:
			name := declaration.Name.Name
			if declaration.Recv != nil {
				name = receiverName(declaration) + "." + name
			}
			if ast.IsExported(name) && declaration.Name.IsExported() {
				s.add("%s%s %s", prefix, name, typeString(declaration.Type))
			}
		case *ast.GenDecl:
			for _, spec := range declaration.Specs {
				s.addGoSpec(prefix, spec)
			}
		}
	}
}

func (s items) addGoSpec(prefix string, spec ast.Spec) {
	switch spec := spec.(type) {
	case *ast.ValueSpec:
		for _, name := range spec.Names {
			if name.IsExported() {
				s.add("%s%s", prefix, name)
			}
		}
	case *ast.TypeSpec:
		if !spec.Name.IsExported() {
			return
		}
		structure, ok := spec.Type.(*ast.StructType)
		if !ok {
			s.add("%s%s %s", prefix, spec.Name, typeString(spec.Type))
			return
		}
		s.add("%s%s struct", prefix, spec.Name)
		for _, field := range structure.Fields.List {
			s.addGoField(prefix+spec.Name.Name, field)
		}
	}
}

func (s items) addGoField(structure string, field *ast.Field) {
	description := typeString(field.Type)
	if field.Tag != nil {
		description += " " + field.Tag.Value
	}
	if len(field.Names) == 0 {
		s.add("%s embeds %s", structure, description)
	}
	for _, name := range field.Names {
		if name.IsExported() {
			s.add("%s.%s %s", structure, name, description)
		}
	}
}

// typeString formats a type. It removes the names of parameters and results from it, because callers do
// not depend on them.
func typeString(expression ast.Expr) string {
	ast.Inspect(expression, func(node ast.Node) bool {
		if function, ok := node.(*ast.FuncType); ok {
			removeNames(function.Params)
			removeNames(function.Results)
		}
		return true
	})
	return types.ExprString(expression)
}

func removeNames(fields *ast.FieldList) {
	if fields == nil {
		return
	}
	var unnamed []*ast.Field
	for _, field := range fields.List {
		for range max(len(field.Names), 1) {
			unnamed = append(unnamed, &ast.Field{Type: field.Type})
		}
	}
	fields.List = unnamed
}
