package jsontext

// Extractor finds the values at some paths in JSON. It makes one pass over the text, whatever the number and
// the depth of the paths.
type Extractor struct {
	root  pathNode
	paths int
}

// pathNode is a field that is part of a path, or the whole value. Paths are identified by their positions.
type pathNode struct {
	fields  map[string]*pathNode
	ending  []int // the paths that lead to this field
	passing []int // the paths that lead to a field within it
}

// NewExtractor returns an extractor for paths, each of which has the names of nested fields, outermost first.
// Paths may repeat, and contain one another.
func NewExtractor(paths [][]string) *Extractor {
	e := &Extractor{paths: len(paths)}
	for position, names := range paths {
		node := &e.root
		for _, name := range names {
			node.passing = append(node.passing, position)
			node = node.addField(name)
		}
		node.ending = append(node.ending, position)
	}
	return e
}

func (n *pathNode) addField(name string) *pathNode {
	if n.fields == nil {
		n.fields = map[string]*pathNode{}
	}
	if n.fields[name] == nil {
		n.fields[name] = &pathNode{}
	}
	return n.fields[name]
}

// Extract returns the value at each path, without the white space around it, or nil if there is none. If a name
// occurs more than once in an object, the last occurrence wins. The values alias b. The result is nil
// unless ValueLength accepts all of b.
func (e *Extractor) Extract(b []byte, maxDepth int) [][]byte {
	values := make([][]byte, e.paths)
	if e.root.extract(b, 0, maxDepth, values) != len(b) {
		return nil
	}
	return values
}

// extract is skipValue for the value of this node. It sets the values of the paths that lead to it or into it.
func (n *pathNode) extract(b []byte, i, depthLeft int, values [][]byte) int {
	for _, position := range n.passing {
		values[position] = nil // from an earlier field with the same name
	}

	start := skipSpace(b, i)
	var end int
	if n.fields != nil && byteAt(b, start) == '{' {
		end = skipList(b, start, depthLeft, '}', func(b []byte, i, depthLeft int) int {
			return n.extractField(b, i, depthLeft, values)
		})
	} else {
		end = skipBareValue(b, start, depthLeft)
	}
	if end < 0 {
		return end
	}

	for _, position := range n.ending {
		values[position] = b[start:end:end]
	}
	return skipSpace(b, end)
}

// extractField is skipField for a field of this node's object.
func (n *pathNode) extractField(b []byte, i, depthLeft int, values [][]byte) int {
	quoted, i := cutName(b, i)
	if i < 0 {
		return i
	}
	name, err := Unquote(quoted)
	if err != nil {
		return malformed
	}
	if field := n.fields[string(name)]; field != nil {
		return field.extract(b, i, depthLeft, values)
	}
	return skipValue(b, i, depthLeft)
}
