package fields

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	maxFields        = 8    // per index
	maxIndexes       = 32   // per bucket; a DynamoDB table needs up to 26
	maxPathLen       = 255  // bytes in the path of a field, without quotes and escapes
	maxEntryValueLen = 3100 // bytes of a value in an entry, enough for DynamoDB's longest strings; see IndexEntry
)

// SplitDefinitions returns the index definitions in a bucket's settings, which has one per line.
func SplitDefinitions(indexes string) []string {
	if indexes == "" {
		return nil
	}
	return strings.Split(indexes, "\n")
}

// ValidateDefinitions validates the index definitions in a bucket's settings. Its errors are meant
// for users.
func ValidateDefinitions(indexes string) error {
	all := SplitDefinitions(indexes)
	if len(all) > maxIndexes {
		return fmt.Errorf("%d indexes: a bucket has at most %d", len(all), maxIndexes)
	}
	for i, index := range all {
		if slices.Contains(all[:i], index) {
			return fmt.Errorf("index %q is defined twice", index)
		}
		if err := checkIndex(index); err != nil {
			return err
		}
	}
	return nil
}

func checkIndex(index string) error {
	paths := strings.Split(index, ",")
	if len(paths) > maxFields {
		return fmt.Errorf("index %q has %d fields: use at most %d", index, len(paths), maxFields)
	}
	for i, path := range paths {
		if path == "" || slices.Contains(paths[:i], path) {
			return fmt.Errorf(`index %q: list one or more distinct fields, separated by commas, as in "customer,created"`, index)
		}
		if err := checkPath(path); err != nil {
			return fmt.Errorf("index %q: %w", index, err)
		}
	}
	return nil
}

// ExtractFields returns the JSON versions of an object, each as a map from path to value. The maps
// contain only the fields of the given indexes, because all fields could use many times the memory
// of the object. For a merge bucket, it returns every value that a reader might see, each in a
// separate map. That is sufficient because the indexes of such a bucket have only one field.
func ExtractFields(object vclock.Object, indexes ...string) (documents []map[string]json.RawMessage) {
	paths := strings.Split(strings.Join(indexes, ","), ",")
	slices.Sort(paths)
	paths = slices.Compact(paths)
	if object.IsDocument() {
		return mergeableFields(object, paths)
	}
	for i := range object.Siblings {
		sibling := &object.Siblings[i]
		if !sibling.Tombstone && api.IsJSON(sibling.ContentType) && api.CheckJSON(sibling.Value) == nil {
			documents = append(documents, selectFields(sibling.Value, paths))
		}
	}
	return documents
}

// mergeableFields is ExtractFields for an object of a merge bucket.
func mergeableFields(object vclock.Object, paths []string) (documents []map[string]json.RawMessage) {
	release := document.Reserve(object.Siblings)
	defer release()
	values, err := document.PossibleValues(object, splitPaths(paths))
	if err != nil {
		return nil // reads report a document that cannot be decoded
	}
	for i, path := range paths {
		for _, value := range values[i] {
			documents = append(documents, map[string]json.RawMessage{path: value})
		}
	}
	return documents
}

func splitPaths(paths []string) [][]string {
	names := make([][]string, len(paths))
	for i, path := range paths {
		names[i] = splitPath(path)
	}
	return names
}

// selectFields returns the values at the paths in valid JSON. The value is nil for a path that does not
// exist. If a name occurs more than once, the last occurrence wins.
func selectFields(object []byte, paths []string) map[string]json.RawMessage {
	names := splitPaths(paths)
	fields := map[string]json.RawMessage{}
	for name, value := range api.ObjectFields(object) {
		for i, path := range paths {
			if names[i][0] == name {
				fields[path] = nestedValue(value, names[i][1:])
			}
		}
	}
	return fields
}

// nestedValue follows field names into valid JSON. It returns nil if one of them does not exist.
func nestedValue(value []byte, names []string) json.RawMessage {
	for _, wanted := range names {
		var found []byte
		for name, field := range api.ObjectFields(value) {
			if name == wanted {
				found = field
			}
		}
		value = found
	}
	return bytes.TrimSpace(value)
}

// EncodeIndexValues returns the encoded values of an index for the result of ExtractFields, sorted
// and without duplicates. It ignores arrays and sets; see AllValues.
func EncodeIndexValues(documents []map[string]json.RawMessage, index string) (values []string) {
	for _, doc := range documents {
		var value []byte
		ok := true
		for name := range strings.SplitSeq(index, ",") {
			value, ok = appendJSON(value, doc[name])
			if !ok {
				break
			}
		}
		if ok {
			values = append(values, string(value))
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// EntryValues returns the encoded values of a key's entries in each of the indexes, as far as IndexEntry
// uses them. They may repeat. It encodes each field only once, because a large one may be part of
// every index.
func EntryValues(key string, object vclock.Object, indexes []string) [][]string {
	values := make([][]string, len(indexes))
	documents := ExtractFields(object, indexes...)
	for i, index := range indexes {
		values[i] = memberEntryValues(documents, index, key)
	}
	for _, doc := range documents {
		encoded := map[string][]byte{}
		for path, value := range doc {
			if field, ok := appendJSON(nil, value); ok {
				encoded[path] = field
			}
		}
		for i, index := range indexes {
			if value, ok := joinEntryValue(encoded, index); ok {
				values[i] = append(values[i], value)
			}
		}
	}
	return values
}

// joinEntryValue concatenates the encoded fields of an index, up to maxEntryValueLen bytes. It returns
// false if one of them is missing.
func joinEntryValue(encoded map[string][]byte, index string) (string, bool) {
	var value strings.Builder
	for path := range strings.SplitSeq(index, ",") {
		field, ok := encoded[path]
		if !ok {
			return "", false
		}
		value.Write(field[:min(len(field), maxEntryValueLen-value.Len())])
	}
	return value.String(), true
}

// IsSortedExactly reports whether an index entry for these JSON values, one for each field, contains
// them in full. Otherwise entries that differ only after the cut are sorted by key.
func IsSortedExactly(values ...json.RawMessage) bool {
	var encoded []byte
	for _, value := range values {
		encoded, _ = appendJSON(encoded, value)
	}
	return len(encoded) <= maxEntryValueLen
}

// IndexEntry returns the index entry for an encoded value and a key: the first maxEntryValueLen
// bytes of the value, followed by the key. size is the length of the first part. Truncation keeps
// long values cheap, but a query must then compare the full value in the object.
func IndexEntry(value, key string) (entry string, size int) {
	value = value[:min(len(value), maxEntryValueLen)]
	return value + key, len(value)
}
