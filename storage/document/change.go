package document

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/rondodb/rondo/storage/vclock"
)

// MaxDepth is how deeply objects may be nested in a document.
const MaxDepth = 100

// MaxFields is how many fields a document may have, counting those of nested objects. Each field uses
// about 200 bytes of memory, however short it is.
const MaxFields = 100_000

// MaxMergedFields replaces MaxFields in Restore, because concurrent changes can together exceed that.
const MaxMergedFields = 10 * MaxFields

const objectUsage = `a merge bucket accepts only JSON objects, such as {"a":1}`

// Errors of Put and Patch. The document is unchanged after each of them.
var (
	// ErrInvalid means that a value or a patch is not a valid JSON object.
	ErrInvalid = errors.New("not a document")

	// ErrUnknownOperator means that an object in a patch looks like a mistyped addition, or an array operator.
	ErrUnknownOperator = errors.New("unknown operator")

	// ErrTooManyFields means that the document would have more than MaxFields fields.
	ErrTooManyFields = fmt.Errorf("the object would have more than %d fields, including those of nested objects", MaxFields)

	// ErrNotNumber means that the current value or the result of an addition is not a 64-bit integer.
	ErrNotNumber = errors.New("cannot add")

	// ErrNotSet means that a patch adds or removes members of a set, but the field is an array.
	ErrNotSet = errors.New(`the value is an array, not a set, and this patch would discard its elements: write the array whole, or first PUT the whole object with this field as a set, such as {"a":true,"b":true}`)

	// ErrOutOfBounds means that the result of an addition would violate its "$min" or "$max".
	ErrOutOfBounds = errors.New("out of bounds")

	// ErrUnpatchable means that the value to patch is malformed, or exceeds the limits of a document.
	ErrUnpatchable = errors.New("the current value cannot be patched")

	// ErrNotObject means that the value to patch is not a JSON object.
	ErrNotObject = errors.New("the value is not a JSON object, so it has no fields to change: replace it with PUT")

	// ErrUnseenAdditions means that a write would replace a number without having seen all
	// additions to it.
	ErrUnseenAdditions = errors.New("a number has been added to since it was read")
)

// Put removes the changes that the clock covered contains, and then assigns the fields of value, a JSON
// object. If value is nil, it only removes. Concurrent changes are kept.
func (d *Document) Put(version Version, value []byte, covered vclock.Clock) error {
	return d.put(version, value, covered, MaxFields)
}

// Restore is Put for a value that may have up to MaxMergedFields fields.
func (d *Document) Restore(version Version, value []byte, covered vclock.Clock) error {
	return d.put(version, value, covered, MaxMergedFields)
}

// HasTooManyFields reports whether a JSON object exceeds MaxFields. It may wait for memory; see Reserve.
func HasTooManyFields(value []byte) bool {
	if len(value) <= minFieldSize*MaxFields {
		return false
	}
	release := Reserve(nil, value)
	defer release()
	_, err := parseJSONObject(value, objectUsage, MaxFields)
	return errors.Is(err, ErrTooManyFields)
}

func (d *Document) put(version Version, value []byte, covered vclock.Clock, maxFields int) (err error) {
	var object jsonValue
	if value != nil {
		object, err = parseJSONObject(value, objectUsage, maxFields)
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
	if err := d.setRoot(root, max(MaxFields, object.countFields())); err != nil {
		return err
	}
	d.removeCoveredExpired(version, covered)
	return nil
}

// PatchJSON applies a patch to a plain JSON object, for buckets that do not store documents. The patch
// is as for Document.Patch, except that "$min" and "$max" may limit the result of an addition.
func PatchJSON(value, patch []byte) ([]byte, error) {
	first := Version{Dot: vclock.Dot{Actor: 1, Counter: 1}, Time: 1}
	second := Version{Dot: vclock.Dot{Actor: 1, Counter: 2}, Time: 2}

	var d Document
	if !bytes.HasPrefix(bytes.TrimSpace(value), []byte("{")) {
		return nil, ErrNotObject
	}
	if err := d.Put(first, value, vclock.Clock{}); err != nil {
		return nil, fmt.Errorf("%w (%v): replace it with PUT", ErrUnpatchable, err)
	}
	parsedPatch, err := parsePatch(patch)
	if err != nil {
		return nil, err
	}
	if err := d.applyPatch(second, parsedPatch); err != nil {
		return nil, err
	}
	return d.AppendJSON(nil), nil
}

// CheckPatch returns an error if PatchJSON would reject a patch whatever the value is.
func CheckPatch(patch []byte) error {
	release := Reserve(nil, patch)
	defer release()
	_, err := parsePatch(patch)
	return err
}

// Clear removes everything from the document.
func (d *Document) Clear(version Version) {
	d.root = d.root.remove(version)
	d.RemoveExpired(version)
}

// Patch applies a JSON merge patch (RFC 7396), in which null removes a field. As an extension,
// {"$add": n} adds an integer to a field, which counts as 0 if it does not exist. An object that looks
// like a mistyped addition is an error, and so are bounds, which merging could not keep. See also ErrNotSet.
func (d *Document) Patch(version Version, patch []byte) error {
	parsedPatch, err := parsePatch(patch)
	if err != nil {
		return err
	}
	if parsedPatch.hasBounds() {
		return errBoundsInMerge
	}
	return d.applyPatch(version, parsedPatch)
}

func (d *Document) applyPatch(version Version, parsedPatch jsonValue) error {
	root, err := d.root.patch(version, parsedPatch)
	if err != nil {
		return err
	}
	if err := d.setRoot(root, MaxFields); err != nil {
		return err
	}
	d.expired.root = d.expired.root.removePatched(version, parsedPatch)
	return nil
}

// setRoot stores the result of a change, unless it exceeds maxFields. A document that already exceeds
// the limit, because several nodes added fields concurrently, may be changed but must not grow.
func (d *Document) setRoot(root field, maxFields int) error {
	if n := root.countFields(); n > maxFields && n > d.root.countFields() {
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
	if !f.isAssignedObject() {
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
	if patch.isAddition() {
		return f.addInteger(version, patch)
	}
	if f.hasElements() && patch.changesMembers() {
		return f, ErrNotSet
	}
	result := f.asObject(version)
	for _, name := range slices.Sorted(maps.Keys(patch.children)) { // the error must not depend on chance
		child, err := result.children[name].patch(version, patch.children[name])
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

// hasElements reports whether the field reads as an array that is not empty.
func (f field) hasElements() bool {
	if len(f.assignments) == 0 {
		return false
	}
	rest, isArray := bytes.CutPrefix(f.assignments[0].value, []byte("["))
	if !isArray || string(bytes.TrimSpace(rest)) == "]" {
		return false
	}
	return !f.isObject() && !f.hasAdditionToWeakValue()
}

// changesMembers reports whether an object has the form of a patch of a set: only booleans and nulls.
func (p *jsonValue) changesMembers() bool {
	for _, child := range p.children {
		switch string(child.text) {
		case "true", "false", "null":
		default:
			return false
		}
	}
	return true
}

// addInteger returns the field after version has applied an addition to it.
func (f field) addInteger(version Version, patch jsonValue) (field, error) {
	add, err := patch.parseAddition()
	if err != nil {
		return f, err
	}
	current, ok := f.integerValue()
	if !ok {
		return f, fmt.Errorf("%w: the value is not a 64-bit integer", ErrNotNumber)
	}
	if err := add.checkResult(current); err != nil {
		return f, err
	}

	f.sums = withAddition(f.sums, version, add.delta)
	return f, nil
}

// integerValue returns the value of a field that is an integer, or 0 for one that does not exist.
// ok is false for all other values.
func (f field) integerValue() (n integer, ok bool) {
	if f.isObject() {
		return integer{}, false
	}
	if len(f.assignments) == 0 {
		return f.plusAdditions(0), true
	}
	initial, err := strconv.ParseInt(string(f.assignments[0].value), 10, 64)
	if err != nil {
		return f.plusAdditions(0), f.hasAdditionToWeakValue()
	}
	return f.plusAdditions(initial), true
}

// appendValue appends the JSON of a field that is not an object.
func (f field) appendValue(b []byte) []byte {
	if n, ok := f.integerValue(); ok && f.lastAdditionTime() > 0 {
		return n.appendDecimal(b)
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
