package input

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/storage/fields"
)

// maxItemText is ten times DynamoDB's limit for an item. Longer JSON is not parsed as one, which takes
// many times its size in memory.
const maxItemText = 4 << 20

// keyField is a part of a key: the top-level field with this name if there is one, else that at the path.
type keyField struct {
	name string
	path []string
}

// keyFinder finds the key of a record that is itself the value.
type keyFinder struct {
	fields []keyField
	group  string        // the bucket's group delimiter, or ""
	table  *schema.Table // unless it is nil, its schema determines the key
}

func newKeyFinder(options Options) (*keyFinder, error) {
	k := &keyFinder{group: options.Bucket.Group}
	for _, name := range options.KeyFields {
		if name == "" {
			return nil, fmt.Errorf("%s is empty: name a field", options.Terms.KeyField)
		}
		k.fields = append(k.fields, keyField{name, fields.SplitPath(name)})
	}
	if options.Bucket.Table == nil {
		return k, nil
	}

	var err error
	k.table, err = schema.Decode(string(options.Bucket.Table))
	if err != nil {
		return nil, fmt.Errorf("read the schema of a table, which may need a newer version of rondo: %w", err)
	}
	names := k.table.Key.Names()
	if !slices.Equal(options.KeyFields, names[:min(len(names), len(options.KeyFields))]) {
		return nil, fmt.Errorf("the bucket is a DynamoDB table: use %s %s, which is its partition key", options.Terms.KeyField, humanize.ShellQuote(names[0]))
	}
	return k, nil
}

// keyOf returns the key of a JSON object.
func (k *keyFinder) keyOf(object []byte) (string, error) {
	if k.table != nil {
		if err := checkItemLength(object); err != nil {
			return "", err
		}
		return k.table.StorageKeyOfValue(object)
	}

	key, err := k.fields[0].textIn(object)
	if err != nil || len(k.fields) == 1 {
		return key, err
	}
	delimiter := k.group
	if delimiter == "" {
		delimiter = "/"
	} else if strings.Contains(key, delimiter) {
		return "", fmt.Errorf("field %q contains the group delimiter %q, so the key would be in another group", k.fields[0].name, delimiter)
	}
	for _, field := range k.fields[1:] {
		part, err := field.textIn(object)
		if err != nil {
			return "", err
		}
		key += delimiter + part
	}
	return key, nil
}

// textIn returns the field of an object: a string, or the text of a number or a boolean.
func (f keyField) textIn(object []byte) (string, error) {
	raw := fieldOf(object, f.name)
	if raw == nil {
		raw = object
		for _, name := range f.path {
			raw = fieldOf(raw, name)
		}
	}
	switch {
	case raw == nil && exportedItem(object) != nil:
		return "", errNeedsTable
	case raw == nil:
		return "", fmt.Errorf("no field %q%s", f.name, listFields("; the record has ", "", object))
	case raw[0] == '{':
		return "", fmt.Errorf("field %q is not a string or a number%s", f.name, listFields("; it has ", f.name+".", raw))
	case raw[0] == '[' || string(raw) == "null":
		return "", fmt.Errorf("field %q is not a string or a number", f.name)
	case len(raw) > maxFieldText:
		return "", longFieldError(f.name, raw)
	case raw[0] != '"':
		return string(raw), nil
	}

	var key api.Key
	if err := key.UnmarshalJSON(raw); err != nil {
		return "", fmt.Errorf("field %q: %w", f.name, err)
	}
	if key == "" {
		return "", fmt.Errorf("field %q is empty", f.name)
	}
	return string(key), nil
}

// listFields returns lead and the first names in an object, each with a prefix, or "" if it has none.
func listFields(lead, prefix string, object []byte) (list string) {
	const enough = 200 // bytes
	for name := range api.ObjectFields(object) {
		if len(list) > enough {
			return list + ", …"
		}
		list += fmt.Sprintf("%s%.100q", lead, prefix+name)
		lead = ", "
	}
	return list
}

// fieldOf returns a field of valid JSON, or nil. A map of all fields could take many times its memory.
func fieldOf(object []byte, wanted string) (raw []byte) {
	for name, value := range api.ObjectFields(object) {
		if name == wanted {
			raw = bytes.TrimSpace(value)
		}
	}
	return raw
}

var errNeedsTable = errors.New("DynamoDB's export needs a table, but this bucket is not one: create the table first, with the same key attributes")

// exportedItem returns the item in a line of DynamoDB's export, or nil for any other object. No other
// format has such lines, because they have no field that could be a key.
func exportedItem(object []byte) (wire []byte) {
	for name, value := range api.ObjectFields(object) {
		value = bytes.TrimSpace(value)
		if name != "Item" || value[0] != '{' || wire != nil {
			return nil
		}
		wire = value
	}
	return wire
}

// storedItem converts an item from DynamoDB's JSON to the form in which a table stores it.
func storedItem(wire []byte) ([]byte, error) {
	if err := checkItemLength(wire); err != nil {
		return nil, err
	}
	reader := item.NewReader(string(wire))
	attributes := reader.Item()
	if err := reader.Finish(); err != nil {
		return nil, err
	}
	return attributes.AppendStored(nil), nil
}

func checkItemLength(text []byte) error {
	if len(text) > maxItemText {
		return fmt.Errorf("the line has %d bytes, which is too large for an item", len(text))
	}
	return nil
}
