package expression

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// step selects a field of a map or, if name is "", an element of a list.
type step struct {
	name  string
	index int
}

func (s step) isIndex() bool { return s.name == "" }

// selectFrom returns the part of a value that the step selects, or the zero Value.
func (s step) selectFrom(value item.Value) item.Value {
	switch {
	case !s.isIndex():
		return value.Fields.Get(s.name)
	case value.Type == item.List && s.index < len(value.Elements):
		return value.Elements[s.index]
	}
	return item.Value{}
}

// path is a document path. Its first step names an attribute.
type path []step

// lookup returns the value at the path, or the zero Value.
func (p path) lookup(it item.Item) item.Value {
	value := asMap(it)
	for _, s := range p {
		value = s.selectFrom(value)
	}
	return value
}

func (p path) String() string {
	var text strings.Builder
	for _, s := range p {
		if s.isIndex() {
			fmt.Fprintf(&text, "[%d]", s.index)
		} else {
			fmt.Fprintf(&text, ".%.60s", s.name)
		}
	}
	return strings.TrimPrefix(text.String(), ".")
}

func asMap(it item.Item) item.Value { return item.Value{Type: item.Map, Fields: it} }

// pathTree holds paths of which none is a prefix of another, so that they can all be applied in one
// pass over an item. Each path ends in a leaf.
type pathTree struct {
	step     step        // from the parent
	children []*pathTree // sorted; either all names or all indexes
	isLeaf   bool
	number   int // of a leaf: the number with which its path was added
}

// add adds a path, unless it overlaps or conflicts with an earlier one.
func (t *pathTree) add(p path, number int) error {
	node := t
	for _, s := range p {
		if node.isLeaf {
			return overlapError(p)
		}
		if len(node.children) > 0 && node.selectsElements() != s.isIndex() {
			return item.Errorf("Two document paths conflict with each other; must remove or rewrite one of these paths; %s and another one use the same value as a map and as a list", p)
		}
		position, found := slices.BinarySearchFunc(node.children, s, func(child *pathTree, s step) int {
			return cmp.Or(strings.Compare(child.step.name, s.name), cmp.Compare(child.step.index, s.index))
		})
		if !found {
			node.children = slices.Insert(node.children, position, &pathTree{step: s})
		}
		node = node.children[position]
	}

	if node.isLeaf || len(node.children) > 0 {
		return overlapError(p)
	}
	node.isLeaf = true
	node.number = number
	return nil
}

func overlapError(p path) error {
	return item.Errorf("Two document paths overlap with each other; must remove or rewrite one of these paths; they overlap at %s", p)
}

// selectsElements reports whether the children of a node, which must have some, are list indexes.
func (t *pathTree) selectsElements() bool { return t.children[0].step.isIndex() }

// attributes returns the names of the top-level attributes, sorted.
func (t *pathTree) attributes() []string {
	names := make([]string, len(t.children))
	for i, child := range t.children {
		names[i] = child.step.name
	}
	return names
}

// extract returns a value with only the paths of the tree, or the zero Value if none has a value.
func (t *pathTree) extract(source item.Value) item.Value {
	if t.isLeaf {
		return source
	}

	var extracted item.Value
	for _, child := range t.children {
		value := child.extract(child.step.selectFrom(source))
		switch {
		case value.Type == item.Missing:
		case child.step.isIndex():
			extracted.Type = item.List
			extracted.Elements = append(extracted.Elements, value)
		default:
			extracted.Type = item.Map
			extracted.Fields = append(extracted.Fields, item.Attribute{Name: child.step.name, Value: value})
		}
	}
	return extracted
}

// project returns the values at the tree's paths, with their nesting. It returns nil if there are none.
func (t *pathTree) project(it item.Item) item.Item {
	return t.extract(asMap(it)).Fields
}
