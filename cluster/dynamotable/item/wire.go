package item

import (
	"encoding/base64"
	"strconv"
)

// Item reads an object of attribute values in the wire form. The result is never nil.
func (r *Reader) Item() Item { return r.wireFields(1) }

// Value reads one attribute value in the wire form.
func (r *Reader) Value() Value { return r.wireValue(1) }

func (r *Reader) wireFields(depth int) Item {
	fields := Item{}
	r.BeginObject()
	for r.MoreFields() {
		name := r.Name()
		r.Fail(CheckNameLength(name))
		fields = append(fields, Attribute{Name: name, Value: r.wireValue(depth)})
	}
	r.Fail(sortAttributes(fields))
	return fields
}

func (r *Reader) wireValue(depth int) Value {
	if !r.admitValue(depth) {
		return Value{}
	}

	var value Value
	r.BeginObject()
	for r.MoreFields() {
		name := r.Name()
		if r.SkipNull() { // some clients list all types, and set the unused ones to null
			continue
		}
		if value.Type != Missing {
			r.Fail(Errorf("Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes: this one has %s and %.20s", value.Type, name))
		}
		value = r.wireContent(TypeNamed(name), depth)
	}
	if value.Type == Missing {
		r.Fail(errNoType)
	}
	return value
}

var errNoType = Errorf("Supplied AttributeValue is empty, must contain exactly one of the supported datatypes: S, N, B, BOOL, NULL, L, M, SS, NS and BS")

// wireContent reads what follows the name of a type.
func (r *Reader) wireContent(t Type, depth int) Value {
	switch t {
	case Missing:
		r.Fail(errNoType)
		return Value{}
	case String:
		return Value{Type: String, Text: r.Text()}
	case Number:
		number, err := ParseNumber(r.Text())
		r.Fail(err)
		return number
	case Binary:
		decoded, err := base64.StdEncoding.DecodeString(r.Text())
		if err != nil {
			r.malformed("binary data in base64")
		}
		return Value{Type: Binary, Text: string(decoded)}
	case Bool:
		return Value{Type: Bool, Text: strconv.FormatBool(r.Bool())}
	case Null:
		if !r.Bool() {
			r.Fail(InvalidParameterf("Null attribute value types must have the value of true"))
		}
		return Value{Type: Null}
	case Map:
		return Value{Type: Map, Fields: r.wireFields(depth + 1)}
	case List:
		list := Value{Type: List}
		r.BeginArray()
		for r.MoreElements() {
			list.Elements = append(list.Elements, r.wireValue(depth+1))
		}
		return list
	}
	return r.wireSet(t, depth)
}

func (r *Reader) wireSet(setType Type, depth int) Value {
	var elements []Value
	r.BeginArray()
	for r.MoreElements() && r.admitValue(depth) {
		elements = append(elements, r.wireContent(setType.ElementType(), depth))
	}
	set, err := newSet(setType, elements)
	r.Fail(err)
	return set
}

// AppendWire appends the wire form of the item.
func (it Item) AppendWire(dst []byte) []byte {
	dst = append(dst, '{')
	for i := range it {
		dst = appendSeparator(dst, i)
		dst = AppendString(dst, it[i].Name)
		dst = append(dst, ':')
		dst = it[i].Value.appendWire(dst)
	}
	return append(dst, '}')
}

func (v *Value) appendWire(dst []byte) []byte {
	dst = append(dst, `{"`...)
	dst = append(dst, v.Type.String()...)
	dst = append(dst, `":`...)
	dst = v.appendWireContent(dst)
	return append(dst, '}')
}

func (v *Value) appendWireContent(dst []byte) []byte {
	switch v.Type {
	case String, Number:
		return AppendString(dst, v.Text)
	case Binary:
		dst = append(dst, '"')
		dst = base64.StdEncoding.AppendEncode(dst, []byte(v.Text))
		return append(dst, '"')
	case Bool:
		return append(dst, v.Text...)
	case Null:
		return append(dst, "true"...)
	case Map:
		return v.Fields.AppendWire(dst)
	}

	dst = append(dst, '[')
	for i := range v.Elements {
		dst = appendSeparator(dst, i)
		if v.Type == List {
			dst = v.Elements[i].appendWire(dst)
		} else {
			dst = v.Elements[i].appendWireContent(dst)
		}
	}
	return append(dst, ']')
}

// appendSeparator appends the comma before element i of a JSON array or object.
func appendSeparator(dst []byte, i int) []byte {
	if i == 0 {
		return dst
	}
	return append(dst, ',')
}
