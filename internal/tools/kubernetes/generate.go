package main

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"go.yaml.in/yaml/v3"
)

// plainValues has the values of the plain manifest, and starts with its header.
const plainValues = "plain/kubernetes.yaml"

// plainTemplates are the templates of the plain manifest, in order.
var plainTemplates = []string{"services.yaml", "networkpolicy.yaml", "poddisruptionbudget.yaml", "statefulset.yaml"}

// tableMarker precedes the table of values, which ends the chart's README.
const tableMarker = "<!-- Generated from values.yaml: make manifests -->\n"

func writeGeneratedFiles() error {
	files, err := generatedFiles()
	if err != nil {
		return err
	}
	for name, text := range files {
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// generatedFiles returns what each generated file should contain, by path.
func generatedFiles() (map[string]string, error) {
	// A chart cannot read files outside its directory, so it needs a copy.
	rules, err := os.ReadFile(deployDir + "prometheus/rules.yaml")
	if err != nil {
		return nil, err
	}
	readme, err := chartReadme()
	if err != nil {
		return nil, err
	}
	manifest, err := plainManifest()
	if err != nil {
		return nil, fmt.Errorf("generate kubernetes.yaml: %w", err)
	}
	files := map[string]string{
		deployDir + "kubernetes.yaml": manifest,
		chartDir + "files/rules.yaml": "# Generated from deploy/prometheus/rules.yaml: make manifests\n\n" + string(rules),
		chartDir + "README.md":        readme,
	}
	return files, nil
}

func plainManifest() (string, error) {
	source, err := os.ReadFile(plainValues)
	if err != nil {
		return "", err
	}
	values, err := readValues(plainValues)
	if err != nil {
		return "", err
	}
	result, err := release{name: "rondo", values: values}.render()
	if err != nil {
		return "", err
	}

	var documents []string
	for _, name := range plainTemplates {
		document, ok := result.files[name]
		if !ok {
			return "", fmt.Errorf("the chart does not render %s", name)
		}
		documents = append(documents, document)
	}
	header, _, _ := strings.Cut(string(source), "\n\n")
	const origin = "# Generated from the Helm chart by \"make manifests\". Make your changes in a copy."
	return header + "\n#\n" + origin + "\n\n" + strings.Join(documents, "---\n"), nil
}

func chartReadme() (string, error) {
	readme, err := os.ReadFile(chartDir + "README.md")
	if err != nil {
		return "", err
	}
	prose, _, found := strings.Cut(string(readme), tableMarker)
	if !found {
		return "", fmt.Errorf("the chart's README lacks the line %q", tableMarker)
	}
	values, err := documentedValues()
	if err != nil {
		return "", err
	}

	var page strings.Builder
	page.WriteString(prose + tableMarker + "\n| value | default | description |\n| --- | --- | --- |\n")
	for _, value := range values {
		fmt.Fprintf(&page, "| `%s` | `%s` | %s |\n", value.path, value.defaultJSON, value.description)
	}
	return page.String(), nil
}

// documentedValue is a key of values.yaml that has a comment. A key without one is a group of values.
type documentedValue struct {
	path        string // such as image.tag
	defaultJSON string
	description string
}

// documentedValues returns the values in the order of values.yaml.
func documentedValues() ([]documentedValue, error) {
	text, err := os.ReadFile(chartDir + "values.yaml")
	if err != nil {
		return nil, err
	}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, fmt.Errorf("read values.yaml: %w", err)
	}
	return valuesOfGroup("", document.Content[0])
}

func valuesOfGroup(prefix string, group *yaml.Node) ([]documentedValue, error) {
	if group.Kind != yaml.MappingNode || len(group.Content) == 0 {
		return nil, fmt.Errorf("values.yaml:%d: the value has no comment", group.Line)
	}
	var values []documentedValue
	for i := 0; i < len(group.Content); i += 2 {
		key := group.Content[i]
		node := group.Content[i+1]
		if key.HeadComment == "" {
			nested, err := valuesOfGroup(prefix+key.Value+".", node)
			if err != nil {
				return nil, err
			}
			values = append(values, nested...)
			continue
		}

		var decoded any
		if err := node.Decode(&decoded); err != nil {
			return nil, err
		}
		encoded, err := json.Marshal(decoded)
		if err != nil {
			return nil, err
		}
		values = append(values, documentedValue{
			path:        prefix + key.Value,
			defaultJSON: strings.ReplaceAll(string(encoded), `,"`, `, "`), // so that a table cell can wrap
			description: strings.TrimPrefix(strings.ReplaceAll(key.HeadComment, "\n#", ""), "# "),
		})
	}
	return values, nil
}
