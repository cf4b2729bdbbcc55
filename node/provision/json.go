package provision

import (
	"bytes"
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// jsonReader reads JSON into the nodes that YAML would give. The YAML parser itself refuses some valid
// JSON, such as an escaped emoji, or a tab at the start of a line.
type jsonReader struct {
	content []byte
	decoder *json.Decoder
}

// parseJSON returns the tree of a valid JSON text.
func parseJSON(content []byte) (*yaml.Node, error) {
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.UseNumber()
	return jsonReader{content, decoder}.readValue()
}

func (r jsonReader) readValue() (*yaml.Node, error) {
	node := r.nodeAtNextToken()
	token, err := r.decoder.Token()
	if err != nil {
		return nil, err
	}
	switch token := token.(type) {
	case nil:
		node.Tag = "!!null"
	case string:
		node.SetString(token)
	case json.Delim:
		node.Kind = yaml.SequenceNode
		if token == '{' {
			node.Kind = yaml.MappingNode
		}
		for r.decoder.More() {
			child, err := r.readValue()
			if err != nil {
				return nil, err
			}
			node.Content = append(node.Content, child)
		}
		_, err = r.decoder.Token() // the closing bracket
	default:
		node.Value = fmt.Sprint(token)
	}
	return node, err
}

// nodeAtNextToken returns an empty scalar with the position that errors will name.
func (r jsonReader) nodeAtNextToken() *yaml.Node {
	rest := bytes.TrimLeft(r.content[r.decoder.InputOffset():], " \t\r\n,:")
	before := r.content[:len(r.content)-len(rest)]
	lineStart := bytes.LastIndexByte(before, '\n') + 1
	return &yaml.Node{
		Kind:   yaml.ScalarNode,
		Line:   bytes.Count(before, []byte("\n")) + 1,
		Column: utf8.RuneCount(before[lineStart:]) + 1,
	}
}
