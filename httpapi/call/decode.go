package call

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/jsontext"
	"github.com/rondodb/rondo/internal/textfile"
)

// fieldsThatMayBeEmpty lists the fields for which "" is an ordinary value. In any other, it probably
// comes from an unset variable, and must not select the default.
var fieldsThatMayBeEmpty = []string{"zone", "group"}

// ReadJSON reads a request body of at most MaxDocument bytes, and decodes it with DecodeJSON.
func (c *Call) ReadJSON(target any, usage string) error {
	if err := c.ReadBody(MaxDocument); err != nil {
		return err
	}
	return DecodeJSON(c.Body, target, usage)
}

// ReadSingleJSONField reads a request body that must be a JSON object with exactly one field, and
// returns the value of that field.
func ReadSingleJSONField[T any](c *Call, name, usage string) (T, error) {
	var zero T
	var fields map[string]T
	if err := c.ReadJSON(&fields, usage); err != nil {
		return zero, err
	}
	value, present := fields[name]
	if !present || len(fields) > 1 {
		return zero, problem.Invalid("%s", usage)
	}
	return value, nil
}

// CheckJSON is api.CheckJSON for input that is rejected if it is invalid. It takes a second pass to say
// where the syntax is wrong.
func CheckJSON(text []byte) error {
	err := api.CheckJSON(text)
	if !errors.Is(err, jsontext.ErrSyntax) {
		return err
	}
	if textfile.HasMark(text) {
		return fmt.Errorf("%w, because it begins with a byte order mark (send UTF-8 without one)", err)
	}
	syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage)))
	if !ok {
		return err
	}
	_, size := utf8.DecodeLastRune(text[:syntax.Offset]) // Offset includes the offending character
	before := text[:int(syntax.Offset)-size]
	line := 1 + bytes.Count(before, []byte("\n"))
	column := 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:])
	return fmt.Errorf("%w at line %d, column %d (%w)", err, line, column, syntax)
}

// DecodeJSON decodes body into target, a pointer to a map or to a struct with json tags. It is
// stricter than encoding/json: field names must be known, match in case, and occur only once, and
// no field may be null or, apart from fieldsThatMayBeEmpty, an empty string. Each error ends with
// usage, which should show a valid body.
func DecodeJSON(body []byte, target any, usage string) error {
	if err := CheckJSON(body); err != nil {
		return problem.Invalid("%v; %s", err, usage)
	}
	if err := decodeValue(body, reflect.ValueOf(target).Elem()); err != nil {
		return problem.Invalid("%v; %s", err, usage)
	}
	return nil
}

// DecodeMergePatch returns the fields of a JSON merge patch (RFC 7396) for the struct T. It validates
// them like DecodeJSON, but accepts null, for which the result has a nil value.
func DecodeMergePatch[T any](body []byte, usage string) (map[string]json.RawMessage, error) {
	if err := CheckJSON(body); err != nil {
		return nil, problem.Invalid("%v; %s", err, usage)
	}
	patch := map[string]json.RawMessage{}
	scratch := reflect.ValueOf(new(T)).Elem()
	err := forEachField(body, func(name string, value []byte) error {
		field, err := fieldByTag(scratch, name)
		if err != nil {
			return err
		}
		if string(value) == "null" {
			patch[name] = nil
			return nil
		}
		patch[name] = value
		return decodeValue(value, field)
	})
	if err != nil {
		return nil, problem.Invalid("%v; %s", err, usage)
	}
	return patch, nil
}

// decodeValue decodes syntactically valid JSON into target.
func decodeValue(raw []byte, target reflect.Value) error {
	_, hasUnmarshaler := target.Addr().Interface().(json.Unmarshaler)
	switch kind := target.Kind(); {
	case kind == reflect.Pointer:
		target.Set(reflect.New(target.Type().Elem()))
		return decodeValue(raw, target.Elem())
	case kind == reflect.Struct && !hasUnmarshaler:
		return decodeStruct(raw, target)
	case kind == reflect.Map:
		return decodeMap(raw, target)
	case kind == reflect.Slice && !hasUnmarshaler && target.Type() != reflect.TypeFor[[]byte](): // which is base64
		return decodeSlice(raw, target)
	}
	return decodeScalar(raw, target)
}

func decodeStruct(raw []byte, target reflect.Value) error {
	return forEachField(raw, func(name string, value []byte) error {
		field, err := fieldByTag(target, name)
		if err != nil {
			return err
		}
		return decodeValue(value, field)
	})
}

// fieldByTag returns the field of a struct that has a name in JSON.
func fieldByTag(target reflect.Value, name string) (reflect.Value, error) {
	var supported []string
	for _, field := range reflect.VisibleFields(target.Type()) {
		tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if tag == "" || tag == "-" {
			continue
		}
		if tag == name {
			return target.FieldByIndex(field.Index), nil
		}
		supported = append(supported, tag)
	}
	return reflect.Value{}, fmt.Errorf("unknown field; supported fields: %s", strings.Join(supported, ", "))
}

func decodeMap(raw []byte, target reflect.Value) error {
	target.Set(reflect.MakeMap(target.Type()))
	return forEachField(raw, func(name string, value []byte) error {
		element := reflect.New(target.Type().Elem()).Elem()
		err := decodeValue(value, element)
		target.SetMapIndex(reflect.ValueOf(name), element)
		return err
	})
}

func decodeSlice(raw []byte, target reflect.Value) error {
	var elements []json.RawMessage
	if err := json.Unmarshal(raw, &elements); err != nil || elements == nil {
		return errors.New("not an array")
	}
	target.Set(reflect.MakeSlice(target.Type(), len(elements), len(elements)))
	for i, element := range elements {
		if err := decodeValue(element, target.Index(i)); err != nil {
			return err
		}
	}
	return nil
}

// decodeScalar decodes a string, a boolean, an integer, or a type with its own UnmarshalJSON.
func decodeScalar(raw []byte, target reflect.Value) error {
	if string(raw) != "null" && json.Unmarshal(raw, target.Addr().Interface()) == nil {
		return nil
	}
	switch target.Kind() {
	case reflect.String:
		return errors.New("not a string")
	case reflect.Bool:
		return errors.New("not true or false")
	case reflect.Struct, reflect.Slice:
		return errors.New("not in the expected format")
	}
	return errors.New("not an integer")
}

// forEachField calls visit with the name and the raw value of each field of a JSON object, and stops
// at the first error. A duplicate name is an error, and so is an empty string; see DecodeJSON.
func forEachField(raw []byte, visit func(name string, value []byte) error) error {
	decoder := json.NewDecoder(bytes.NewReader(raw))
	if token, err := decoder.Token(); err != nil || token != json.Delim('{') {
		return errors.New("not a JSON object")
	}

	seen := map[string]bool{}
	for decoder.More() {
		token, _ := decoder.Token() // always a string, because the JSON is valid
		name, _ := token.(string)
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return errors.New("malformed JSON")
		}

		if seen[name] {
			return fmt.Errorf("%s is given twice", problem.QuoteInput(name))
		}
		seen[name] = true
		if err := visit(name, value); err != nil {
			return fmt.Errorf("%s: %w", problem.QuoteInput(name), err)
		}
		if string(value) == `""` && !slices.Contains(fieldsThatMayBeEmpty, name) {
			return fmt.Errorf("%s is empty: give it a value, or omit the field", problem.QuoteInput(name))
		}
	}
	return nil
}
