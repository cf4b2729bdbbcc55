package document

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/storage/vclock"
)

// MaxDepth is how deeply objects may be nested in a document.
const MaxDepth = 100

// MaxFields is how many fields a document may have, counting those of nested objects. Each field uses
// about 200 bytes of memory, however short it is.
const MaxFields = 100_000

// addOperator is the only operator of patches.
const addOperator = "$add"

// Errors of Put and Patch. The document is unchanged after each of them.
var (
	// ErrInvalid means that a value or a patch is not a valid JSON object.
	ErrInvalid = errors.New("not a document")

	// ErrUnknownOperator means that a name in a patch looks like a mistyped operator.
	ErrUnknownOperator = errors.New("unknown operator")

	// ErrTooManyFields means that the document would have more than MaxFields fields.
	ErrTooManyFields = fmt.Errorf("the object would have more than %d fields, including those of nested objects", MaxFields)

	// ErrNotNumber means that an operand or the result of an addition is not a 64-bit integer.
	ErrNotNumber = errors.New("cannot add")

	// ErrNotObject means that the value to patch is not a JSON object.
	ErrNotObject = errors.New("the value is not a JSON object, so it has no fields to change: replace it with PUT")

	// ErrUnseenAdditions means that a write would replace a number without having seen all
	// additions to it.
	ErrUnseenAdditions = errors.New("a number has been added to since it was read")
)

// Put removes the changes that the clock covered contains, and then assigns the fields of value, a JSON
// object. If value is nil, it only removes. Concurrent changes are kept.
func (d *Document) Put(version Version, value []byte, covered vclock.Clock) (err error) {
	var object jsonValue
	if value != nil {
		object, err = parseJSONObject(value, `a merge bucket accepts only JSON objects, such as {"a":1}`)
		if err != nil {
			return err
		}
	}

	root, err := d.root.removeCovered(version, covered)
	if err != nil {
		return err
	}
	if value != nil {
		root = root.assign(version, object)
	}
	if err := d.setRoot(root); err != nil {
		return err
	}
	d.removeCoveredExpired(version, covered)
	return nil
}

// PatchJSON applies a patch to a plain JSON object, for buckets that do not store documents. The patch
// is as for Document.Patch.
func PatchJSON(value, patch []byte) ([]byte, error) {
	first := Version{Dot: vclock.Dot{Actor: 1, Counter: 1}, Time: 1}
	second := Version{Dot: vclock.Dot{Actor: 1, Counter: 2}, Time: 2}

	var d Document
	if err := d.Put(first, value, vclock.Clock{}); err != nil || len(value) == 0 {
		return nil, ErrNotObject
	}
	if err := d.Patch(second, patch); err != nil {
		return nil, err
	}
	return d.AppendJSON(nil), nil
}

// Clear removes everything from the document.
func (d *Document) Clear(version Version) {
	d.root = d.root.remove(version)
	d.RemoveExpired(version)
}

// Patch applies a JSON merge patch (RFC 7396), in which null removes a field. As an extension,
// {"$add": n} adds an integer to a field, which counts as 0 if it does not exist. To name a field that
// begins with "$", double that character. Any other such name, and the empty one, is an error.
func (d *Document) Patch(version Version, patch []byte) error {
	parsedPatch, err := parseJSONObject(patch, "a patch is a JSON object with the fields to change")
	if err != nil {
		return err
	}
	if _, isAddition := parsedPatch.children[addOperator]; isAddition {
		return fmt.Errorf(`%w: name the field to add to, as in {"visits":{"$add":1}}`, ErrInvalid)
	}
	if err := parsedPatch.checkPatchNames(); err != nil {
		return err
	}

	root, err := d.root.patch(version, parsedPatch)
	if err != nil {
		return err
	}
	if err := d.setRoot(root); err != nil {
		return err
	}
	d.expired.root = d.expired.root.removePatched(version, parsedPatch)
	return nil
}

// setRoot stores the result of a change, unless it exceeds MaxFields. A document that already exceeds
// the limit, because several nodes added fields concurrently, may be changed but must not grow.
func (d *Document) setRoot(root field) error {
	if n := root.countFields(); n > MaxFields && n > d.root.countFields() {
		return ErrTooManyFields
	}
	d.root = root
	return nil
}

// countFields returns the number of existing descendants of a field.
func (f field) countFields() (n int) {
	for _, child := range f.children {
		nested := child.countFields()
		if nested > 0 || len(child.assignments) > 0 || child.lastAdditionTime() > 0 {
			n += 1 + nested
		}
	}
	return n
}

// asAddOperand returns n if the value has the form {"$add": n}.
func (p *jsonValue) asAddOperand() (number []byte, ok bool) {
	n, ok := p.children[addOperator]
	return n.text, ok && len(p.children) == 1
}

// checkPatchNames rejects mistyped operators. If they were taken for fields, an object would replace
// the counter that the client meant to add to.
func (p *jsonValue) checkPatchNames() error {
	if _, isAddition := p.asAddOperand(); isAddition {
		return nil
	}
	for name, child := range p.children {
		if name == "" {
			return fmt.Errorf(`%w "": a shell removes $add inside double quotes, so put the patch in single quotes; to write a field with an empty name, use PUT`, ErrUnknownOperator)
		}
		if strings.HasPrefix(name, "$") && !strings.HasPrefix(name, "$$") {
			return fmt.Errorf(`%w %s: the only one is {"$add":N}, with nothing else in its object; to change a field with this name, write %s`, ErrUnknownOperator, quoteName(name), quoteName("$"+name))
		}
		if err := child.checkPatchNames(); err != nil {
			return err
		}
	}
	return nil
}

// escapeName returns the name that stands for a field in a patch.
func escapeName(name string) string {
	if strings.HasPrefix(name, "$") {
		return "$" + name
	}
	return name
}

// unescapeName returns the field that a name in a patch stands for. The patch must have passed
// checkPatchNames.
func unescapeName(name string) string {
	return strings.TrimPrefix(name, "$")
}

// removeCovered returns the field after version has removed the changes that a clock contains.
func (f field) removeCovered(version Version, covered vclock.Clock) (field, error) {
	for _, s := range f.sums {
		if s.isActive() && !s.isCoveredBy(covered) {
			return f, ErrUnseenAdditions // the part of the sum that the client saw is unknown
		}
	}
	result := field{sums: removeSums(f.sums, version)}
	for _, s := range f.assignments {
		if !covered.Contains(s.Dot) {
			result.assignments = append(result.assignments, s)
		}
	}
	for name, child := range f.children {
		child, err := child.removeCovered(version, covered)
		if err != nil {
			return f, fmt.Errorf("%s: %w", quoteName(name), err)
		}
		result.setChild(name, child)
	}
	return result, nil
}

// remove returns what remains after version has removed the field: only the removed sums.
func (f field) remove(version Version) field {
	result := field{sums: removeSums(f.sums, version)}
	for name, child := range f.children {
		result.setChild(name, child.remove(version))
	}
	return result
}

// assign returns the field with a new value. If that is an object, fields that it lacks are kept.
func (f field) assign(version Version, value jsonValue) field {
	if value.children == nil {
		result := f.remove(version)
		result.assignments = []assignment{{version, bytes.Clone(value.text)}}
		return result
	}
	result := f.asObject(version)
	for name, value := range value.children {
		result.setChild(name, result.children[name].assign(version, value))
	}
	return result
}

// asObject returns a copy of the field whose children may be modified. If its value was not an object,
// version assigns an empty one.
func (f field) asObject(version Version) field {
	f.children = maps.Clone(f.children)
	if len(f.assignments) == 0 || f.assignments[0].value[0] != '{' {
		f.assignments = []assignment{{version, []byte("{}")}}
		f.sums = removeSums(f.sums, version)
	}
	return f
}

// patch returns the field after version has applied a merge patch to it.
func (f field) patch(version Version, patch jsonValue) (field, error) {
	if string(patch.text) == "null" {
		return f.remove(version), nil
	}
	if patch.children == nil {
		return f.assign(version, patch), nil
	}
	if n, adds := patch.asAddOperand(); adds {
		return f.addInteger(version, n)
	}
	result := f.asObject(version)
	for name, patch := range patch.children {
		name = unescapeName(name)
		child, err := result.children[name].patch(version, patch)
		if err != nil {
			return f, fmt.Errorf("%s: %w", quoteName(name), err)
		}
		delete(result.children, name)
		if !child.empty() {
			result.setChild(name, child)
		}
	}
	return result, nil
}

// addInteger returns the field after version has added an integer, given as JSON.
func (f field) addInteger(version Version, number []byte) (field, error) {
	delta, err := strconv.ParseInt(string(number), 10, 64)
	if err != nil {
		return f, fmt.Errorf("%w %s: use an integer from -2⁶³ to 2⁶³-1", ErrNotNumber, number)
	}
	current, ok := f.integerValue()
	if !ok {
		return f, fmt.Errorf("%w: the value is not a 64-bit integer", ErrNotNumber)
	}
	overflows := delta > 0 && current > math.MaxInt64-delta
	underflows := delta < 0 && current < math.MinInt64-delta
	if overflows || underflows {
		return f, fmt.Errorf("%w %d to %d: the sum overflows 64 bits", ErrNotNumber, delta, current)
	}

	f.sums = withAddition(f.sums, version, delta)
	return f, nil
}

// integerValue returns the value of a field that is an integer, or 0 for one that does not exist.
// ok is false for all other values.
func (f field) integerValue() (n int64, ok bool) {
	if f.isObject() {
		return 0, false
	}
	if len(f.assignments) > 0 {
		var err error
		n, err = strconv.ParseInt(string(f.assignments[0].value), 10, 64)
		if err != nil {
			return 0, false
		}
	}
	return n + f.sumOfAdditions(), true
}

// appendValue appends the JSON of a field that is not an object.
func (f field) appendValue(b []byte) []byte {
	if n, ok := f.integerValue(); ok && f.lastAdditionTime() > 0 {
		return strconv.AppendInt(b, n, 10)
	}
	return append(b, f.assignments[0].value...) // as the client wrote it
}

// appendName appends the name of a field as a JSON string.
func appendName(b []byte, name string) []byte {
	text := bytes.NewBuffer(b)
	e := json.NewEncoder(text)
	e.SetEscapeHTML(false)
	if err := e.Encode(name); err != nil {
		panic("document: " + err.Error()) // a string always has an encoding
	}
	return text.Bytes()[:text.Len()-1] // without the line feed
}

// quoteName quotes and shortens a field name for an error message.
func quoteName(name string) string {
	if len(name) > 40 {
		return fmt.Sprintf("%+q…", name[:40])
	}
	return fmt.Sprintf("%+q", name)
}
