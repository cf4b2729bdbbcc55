package provision

import (
	"bytes"
	"encoding/json"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// jsonReader reads JSON into the nodes that YAML would give. The YAML parser itself refuses some valid
// JSON, such as an escaped emoji, or a tab at the start of a line.
type jsonReader struct {
	content []byte
	decoder *json.Decoder

	// The position of the last token.
	offset, line, column int
}

// parseJSON returns the tree of a valid JSON text.
func parseJSON(content []byte) (*yaml.Node, error) {
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.UseNumber()
	reader := jsonReader{content: content, decoder: decoder, line: 1, column: 1}
	return reader.readValue()
}

func (r *jsonReader) readValue() (*yaml.Node, error) {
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
func (r *jsonReader) nodeAtNextToken() *yaml.Node {
	rest := bytes.TrimLeft(r.content[r.decoder.InputOffset():], " \t\r\n,:")
	offset := len(r.content) - len(rest)
	for _, c := range string(r.content[r.offset:offset]) {
		r.column++
		if c == '\n' {
			r.line++
			r.column = 1
		}
	}
	r.offset = offset
	return &yaml.Node{Kind: yaml.ScalarNode, Line: r.line, Column: r.column}
}
