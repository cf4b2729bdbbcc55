package item

import (
	"encoding/base64"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
)

// In the stored form, a string that begins with marker stands for something that JSON lacks:
//
//	marker + "B:" + base64  a Binary
//	marker + "SS"           as the first element of an array: a StringSet; likewise NS and BS
//	marker + marker + text  the String marker + text
const (
	marker        = "\x00"
	escapedMarker = `\u0000`
	binaryMarker  = marker + "B:"
)

// sortedBase64 has its alphabet in ASCII order, so that a field index sorts binaries by their bytes.
var sortedBase64 = base64.NewEncoding("-0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz").WithPadding(base64.NoPadding).Strict()

// AppendStored appends the stored form of the item.
func (it Item) AppendStored(dst []byte) []byte {
	dst = append(dst, '{')
	for i := range it {
		dst = appendSeparator(dst, i)
		dst = AppendString(dst, it[i].Name)
		dst = append(dst, ':')
		dst = it[i].Value.AppendStored(dst)
	}
	return append(dst, '}')
}

// AppendStored appends the stored form of the value.
func (v *Value) AppendStored(dst []byte) []byte {
	switch v.Type {
	case String, Binary:
		return AppendString(dst, v.IndexText())
	case Number, Bool:
		return append(dst, v.Text...)
	case Null:
		return append(dst, "null"...)
	case Map:
		return v.Fields.AppendStored(dst)
	}

	dst = append(dst, '[')
	if v.Type.IsSet() {
		dst = append(dst, `"`+escapedMarker...)
		dst = append(dst, v.Type.String()...)
		dst = append(dst, `",`...)
	}
	for i := range v.Elements {
		dst = appendSeparator(dst, i)
		dst = v.Elements[i].AppendStored(dst)
	}
	return append(dst, ']')
}

// StoredSize returns the length of the stored form, which can be 40 times Size.
func (it Item) StoredSize() int {
	size := len("{}") + max(len(it)-1, 0)
	for i := range it {
		size += quotedLength(it[i].Name) + len(":") + it[i].Value.storedSize()
	}
	return size
}

func (v *Value) storedSize() int {
	switch v.Type {
	case String:
		return quotedLength(v.IndexText())
	case Binary:
		return quotedLength(binaryMarker) + sortedBase64.EncodedLen(len(v.Text))
	case Number, Bool:
		return len(v.Text)
	case Null:
		return len("null")
	case Map:
		return v.Fields.StoredSize()
	}

	size := len("[]") + max(len(v.Elements)-1, 0)
	if v.Type.IsSet() {
		size += len(setMarkers[v.Type]) + len(",")
	}
	for i := range v.Elements {
		size += v.Elements[i].storedSize()
	}
	return size
}

// quotedLength returns how many bytes AppendString appends.
func quotedLength(s string) int {
	length := len(`""`)
	var escaped [len(escapedMarker)]byte
	for {
		plain := plainLength(s)
		length += plain
		if plain == len(s) {
			return length
		}
		length += len(api.AppendEscaped(escaped[:0], s[plain:plain+1]))
		s = s[plain+1:]
	}
}

// IndexText returns a value of an ordered type as a query on a field index must name it.
func (v *Value) IndexText() string {
	switch {
	case v.Type == Binary:
		return binaryMarker + sortedBase64.EncodeToString([]byte(v.Text))
	case strings.HasPrefix(v.Text, marker):
		return marker + v.Text
	}
	return v.Text
}

// IndexTextAbove returns a bound for a field index that sorts after the value, and not after any
// greater value of its type.
func (v *Value) IndexTextAbove() string {
	if v.Type == Number {
		return justAbove(v.Text)
	}
	return v.IndexText() + "\x00"
}

// DecodeStored decodes the stored form of an item. It accepts any JSON object within DynamoDB's limits,
// so that the native API can write items too. The result shares the memory of text. Errors are of
// type *Error.
func DecodeStored(text string) (Item, error) { return DecodeStoredInto(nil, text) }

// DecodeStoredInto is DecodeStored, but overwrites the attributes of an item that is no longer needed,
// if that is not nil, instead of allocating new ones.
func DecodeStoredInto(discarded Item, text string) (Item, error) {
	fields := discarded[:0]
	if fields == nil {
		// Most items are flat, so their commas tell how much room their attributes need.
		const maxPreallocated = 32
		fields = make(Item, 0, min(1+strings.Count(text, ","), maxPreallocated))
	}
	r := NewReader(text)
	decoded := r.storedFields(fields, 1)
	if err := r.Finish(); err != nil {
		return nil, err
	}
	return decoded, decoded.CheckLimits()
}

func (r *Reader) storedFields(fields Item, depth int) Item {
	r.BeginObject()
	for r.MoreFields() {
		name := r.Name()
		fields = append(fields, Attribute{Name: name, Value: r.storedValue(depth)})
	}
	r.Fail(sortAttributes(fields))
	return fields
}

func (r *Reader) storedValue(depth int) Value {
	if !r.admitValue(depth) {
		return Value{}
	}
	switch r.peek() {
	case '"':
		return r.storedString()
	case '{':
		return Value{Type: Map, Fields: r.storedFields(nil, depth+1)}
	case '[':
		return r.storedArray(depth)
	case 't', 'f':
		return Value{Type: Bool, Text: strconv.FormatBool(r.Bool())}
	}
	if r.SkipNull() {
		return Value{Type: Null}
	}
	number, err := ParseNumber(r.numberText())
	r.Fail(err)
	return number
}

func (r *Reader) storedString() Value {
	text := r.Text()
	if !strings.HasPrefix(text, marker) {
		return Value{Type: String, Text: text}
	}
	if strings.HasPrefix(text, marker+marker) {
		return Value{Type: String, Text: text[len(marker):]}
	}

	encoded, isBinary := strings.CutPrefix(text, binaryMarker)
	decoded, err := sortedBase64.DecodeString(encoded)
	// The decoder skips line breaks, but an index does not, so a page could not continue after such a value.
	if !isBinary || err != nil || sortedBase64.EncodedLen(len(decoded)) != len(encoded) {
		r.Fail(Errorf("the string %.60q begins with U+0000, but is neither binary data nor escaped with a second U+0000", text))
	}
	return Value{Type: Binary, Text: string(decoded)}
}

func (r *Reader) storedArray(depth int) Value {
	r.BeginArray()
	for _, setType := range [...]Type{StringSet, NumberSet, BinarySet} {
		if r.peek() == '"' && r.skipWord(setMarkers[setType]) {
			r.atFirst = false
			return r.storedSet(setType, depth)
		}
	}

	list := Value{Type: List}
	for r.MoreElements() {
		list.Elements = append(list.Elements, r.storedValue(depth+1))
	}
	return list
}

// setMarkers holds the first element of each type of set, as JSON.
var setMarkers = [...]string{
	StringSet: `"` + escapedMarker + `SS"`,
	NumberSet: `"` + escapedMarker + `NS"`,
	BinarySet: `"` + escapedMarker + `BS"`,
}

func (r *Reader) storedSet(setType Type, depth int) Value {
	var elements []Value
	for r.MoreElements() {
		// The elements of a set are on its level, so only this check bounds the recursion.
		isNested := r.peek() == '[' || r.peek() == '{'
		var element Value
		if !isNested {
			element = r.storedValue(depth)
		}
		if element.Type != setType.ElementType() {
			r.Fail(Errorf("a set of type %s has an element of another type", setType))
			return Value{}
		}
		elements = append(elements, element)
	}
	set, err := newSet(setType, elements)
	r.Fail(err)
	return set
}
