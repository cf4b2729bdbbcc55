package item

import (
	"slices"
	"strings"
)

const (
	// MaxSize is the limit of Item.Size, in bytes.
	MaxSize = 400 << 10

	// MaxDepth is how many levels a value may have. A scalar has one.
	MaxDepth = 32

	// maxNameLength is the limit of an attribute name, in bytes.
	maxNameLength = 1<<16 - 1
)

// Type is the type of an attribute value.
type Type uint8

// The types. Missing is that of the zero Value, which stands for an attribute that does not exist.
const (
	Missing Type = iota
	String
	Number
	Binary
	Bool
	Null
	List
	Map
	StringSet
	NumberSet
	BinarySet
)

var typeNames = [...]string{
	Missing:   "missing",
	String:    "S",
	Number:    "N",
	Binary:    "B",
	Bool:      "BOOL",
	Null:      "NULL",
	List:      "L",
	Map:       "M",
	StringSet: "SS",
	NumberSet: "NS",
	BinarySet: "BS",
}

// String returns DynamoDB's name of the type, such as "SS".
func (t Type) String() string { return typeNames[t] }

// TypeNamed returns the type with one of DynamoDB's names, or Missing.
func TypeNamed(name string) Type {
	return Type(max(0, slices.Index(typeNames[:], name)))
}

// IsOrdered reports whether values of the type can be compared by order, and so can be keys.
func (t Type) IsOrdered() bool { return t == String || t == Number || t == Binary }

// IsSet reports whether the type is one of the three set types.
func (t Type) IsSet() bool { return t == StringSet || t == NumberSet || t == BinarySet }

// ElementType returns the type of the elements of a set type.
func (t Type) ElementType() Type { return t - StringSet + String }

// Value is an attribute value. Values share their slices, so none may be modified once it is built.
type Value struct {
	Type Type

	// Text holds a String, the bytes of a Binary, a Number in canonical form, or a Bool as "true" or
	// "false".
	Text string

	Elements []Value // of a List, or of a set in ascending order
	Fields   Item    // of a Map
}

// Attribute is a named value.
type Attribute struct {
	Name  string
	Value Value
}

// Item is an item, or the content of a Map: attributes with distinct names, sorted by name. Where an
// item may not exist, nil stands for that.
type Item []Attribute

func (it Item) search(name string) (position int, found bool) {
	return slices.BinarySearchFunc(it, name, func(a Attribute, name string) int { return strings.Compare(a.Name, name) })
}

// Get returns the value of an attribute, or the zero Value.
func (it Item) Get(name string) Value {
	position, found := it.search(name)
	if !found {
		return Value{}
	}
	return it[position].Value
}

// Select returns a new item, never nil, with those attributes whose names are listed.
func (it Item) Select(names []string) Item {
	selected := make(Item, 0, min(len(it), len(names)))
	for _, attribute := range it {
		if slices.Contains(names, attribute.Name) {
			selected = append(selected, attribute)
		}
	}
	return selected
}

// Size returns the size of the item in bytes, as DynamoDB counts it for its limits.
func (it Item) Size() int {
	size := 0
	for i := range it {
		size += len(it[i].Name) + it[i].Value.Size()
	}
	return size
}

// Size returns what the value adds to the size of an item, in bytes, apart from its name.
func (v *Value) Size() int {
	const containerOverhead = 3
	switch v.Type {
	case String, Binary:
		return len(v.Text)
	case Number:
		return 1 + (countSignificantDigits(v.Text)+1)/2
	case Bool, Null:
		return 1
	case Map:
		return containerOverhead + len(v.Fields) + v.Fields.Size()
	}

	size := 0
	if v.Type == List {
		size = containerOverhead + len(v.Elements)
	}
	for i := range v.Elements {
		size += v.Elements[i].Size()
	}
	return size
}

// CheckLimits returns an error if the item is too large or too deeply nested.
func (it Item) CheckLimits() error {
	if it.Size() > MaxSize {
		return Errorf(MessageTooLarge)
	}
	for i := range it {
		if it[i].Name == "" {
			return InvalidParameterf("Empty attribute name")
		}
		if it[i].Value.depth() > MaxDepth {
			return errTooDeep
		}
	}
	return nil
}

// CheckNameLength returns an error if an attribute name in a request is too long. It is not part of
// CheckLimits, so that stored items with longer names remain readable.
func CheckNameLength(name string) error {
	if len(name) > maxNameLength {
		return InvalidParameterf("Attribute name is too large, must be less than %d bytes: %.60q has %d", maxNameLength+1, name, len(name))
	}
	return nil
}

var errTooDeep = Errorf("Nesting Levels have exceeded supported limits: a value is nested more than %d levels deep", MaxDepth)

func (v *Value) depth() int {
	deepest := 0
	for i := range v.Fields {
		deepest = max(deepest, v.Fields[i].Value.depth())
	}
	if v.Type == List {
		for i := range v.Elements {
			deepest = max(deepest, v.Elements[i].depth())
		}
	}
	return 1 + deepest
}

// Equal reports whether two values have the same type and content.
func Equal(a, b Value) bool {
	if a.Type != b.Type || a.Text != b.Text || !slices.EqualFunc(a.Elements, b.Elements, Equal) {
		return false
	}
	return slices.EqualFunc(a.Fields, b.Fields, func(x, y Attribute) bool {
		return x.Name == y.Name && Equal(x.Value, y.Value)
	})
}

// Compare orders two values of the same ordered type: numbers by value, and the others by their bytes.
func Compare(a, b Value) int {
	if a.Type == Number {
		return compareNumbers(a.Text, b.Text)
	}
	return strings.Compare(a.Text, b.Text)
}

// SetContains reports whether a set has an element.
func SetContains(set, element Value) bool {
	if element.Type != set.Type.ElementType() {
		return false
	}
	_, found := slices.BinarySearchFunc(set.Elements, element, Compare)
	return found
}

// Union returns the union of two sets of the same type.
func Union(a, b Value) Value {
	elements := slices.Concat(a.Elements, b.Elements)
	slices.SortFunc(elements, Compare)
	return Value{Type: a.Type, Elements: slices.CompactFunc(elements, Equal)}
}

// Difference returns the elements of set a that are not in b. Sets cannot be empty, so it returns the
// zero Value if there are none.
func Difference(a, b Value) Value {
	elements := slices.DeleteFunc(slices.Clone(a.Elements), func(element Value) bool { return SetContains(b, element) })
	if len(elements) == 0 {
		return Value{}
	}
	return Value{Type: a.Type, Elements: elements}
}

// emptySetPhrases holds DynamoDB's exact words, including their grammar and spacing.
var emptySetPhrases = map[Type]string{
	StringSet: "An string set  may not be empty",
	NumberSet: "An number set  may not be empty",
	BinarySet: "Binary sets should not be empty",
}

// newSet sorts elements in place, and returns them as a set.
func newSet(setType Type, elements []Value) (Value, error) {
	if len(elements) == 0 {
		return Value{}, InvalidParameterf("%s: omit or remove the attribute instead", emptySetPhrases[setType])
	}
	slices.SortFunc(elements, Compare)
	for i := 1; i < len(elements); i++ {
		if elements[i].Text == elements[i-1].Text {
			return Value{}, InvalidParameterf("Input collection contains duplicates: a set of type %s has %.60q twice", setType, elements[i].Text)
		}
	}
	return Value{Type: setType, Elements: elements}, nil
}

// sortAttributes sorts attributes in place, and rejects duplicate names.
func sortAttributes(attributes Item) error {
	if firstUnordered(attributes) == 0 {
		return nil
	}
	slices.SortFunc(attributes, func(a, b Attribute) int { return strings.Compare(a.Name, b.Name) })
	if i := firstUnordered(attributes); i > 0 {
		return Errorf("Duplicate attribute name: the name %.60q occurs twice in one map", attributes[i].Name)
	}
	return nil
}

// firstUnordered returns the first position whose name is not above the one before it, or 0.
func firstUnordered(attributes Item) int {
	for i := 1; i < len(attributes); i++ {
		if attributes[i].Name <= attributes[i-1].Name {
			return i
		}
	}
	return 0
}
