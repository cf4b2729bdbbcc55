package httpapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"reflect"
	"strings"

	"github.com/rondodb/rondo/api"
)

// readJSON reads the body of a request; see decode.
func (x *request) readJSON(v any, usage string) error {
	if err := x.readBody(maxSettings); err != nil {
		return err
	}
	return decode(x.body, v, usage)
}

// readMember reads the body of a request, which must be an object with only this member.
func readMember[T any](x *request, name, usage string) (value T, err error) {
	var body map[string]T
	if err := x.readJSON(&body, usage); err != nil {
		return value, err
	}
	value, there := body[name]
	if !there || len(body) > 1 {
		return value, invalid("%s", usage)
	}
	return value, nil
}

// decode reads JSON into v, a pointer to a map or to a struct with json tags. It is stricter than
// encoding/json: a name must be known, spelled exactly, and come only once, and nothing may be
// null. Errors end with usage, which says what to send instead.
func decode(body []byte, v any, usage string) error {
	if err := api.CheckJSON(body); err != nil {
		return invalid("%v; %s", err, usage)
	}
	if wrong := strict(body, reflect.ValueOf(v).Elem()); wrong != "" {
		return invalid("%s; %s", wrong, usage)
	}
	return nil
}

// strict decodes valid JSON. It returns what is wrong with it, or "".
func strict(raw []byte, v reflect.Value) (wrong string) {
	_, own := v.Addr().Interface().(json.Unmarshaler)
	switch kind := v.Kind(); {
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return strict(raw, v.Elem())
	case kind == reflect.Struct && !own:
		return members(raw, func(name string, value []byte) string {
			var known []string
			for _, f := range reflect.VisibleFields(v.Type()) {
				tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
				if tag == name && name != "" && name != "-" {
					return strict(value, v.FieldByIndex(f.Index))
				}
				if tag != "" && tag != "-" {
					known = append(known, tag)
				}
			}
			return "no such member; known are: " + strings.Join(known, ", ")
		})
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		return members(raw, func(name string, value []byte) string {
			element := reflect.New(v.Type().Elem()).Elem()
			wrong := strict(value, element)
			v.SetMapIndex(reflect.ValueOf(name), element)
			return wrong
		})
	case kind == reflect.Slice:
		var list []json.RawMessage
		if json.Unmarshal(raw, &list) != nil || list == nil {
			return "not a list"
		}
		v.Set(reflect.MakeSlice(v.Type(), len(list), len(list)))
		for i, element := range list {
			if wrong := strict(element, v.Index(i)); wrong != "" {
				return wrong
			}
		}
		return ""
	}
	if string(raw) == "null" || json.Unmarshal(raw, v.Addr().Interface()) != nil {
		want := map[reflect.Kind]string{
			reflect.String: "a text", reflect.Bool: "true or false",
			reflect.Struct: "of the right form",
		}
		return "not " + cmp.Or(want[v.Kind()], "a whole number")
	}
	return ""
}

// members calls member for each member of a JSON object, with its value as it was sent, until one
// is wrong. No name may come twice.
func members(raw []byte, member func(name string, value []byte) string) (wrong string) {
	d := json.NewDecoder(bytes.NewReader(raw))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return "not a JSON object"
	}
	seen := map[string]bool{}
	for d.More() {
		t, _ := d.Token() // a name, because the JSON is valid
		name, _ := t.(string)
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return "it cannot be read"
		}
		if seen[name] {
			return quoted(name) + " is there twice"
		}
		seen[name] = true
		if wrong := member(name, value); wrong != "" {
			return quoted(name) + ": " + wrong
		}
	}
	return ""
}
