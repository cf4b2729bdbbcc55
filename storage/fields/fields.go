package fields

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/jsontext"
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

// extractFields returns the JSON versions of an object, each as a map from path to value. The maps
// contain only the fields of the given indexes, because all fields could use many times the memory
// of the object. For a merge bucket, it returns every value that a reader might see, each in a
// separate map. That is sufficient because the indexes of such a bucket have only one field.
func extractFields(object vclock.Object, indexes ...Index) (documents []map[string]json.RawMessage) {
	var paths []string
	for _, index := range indexes {
		paths = slices.AppendSeq(paths, strings.SplitSeq(index.Fields, ","))
	}
	slices.Sort(paths)
	paths = slices.Compact(paths)
	if object.IsDocument() {
		return mergeableFields(object, paths)
	}
	extractor := jsontext.NewExtractor(splitPaths(paths))
	for i := range object.Siblings {
		doc := map[string]json.RawMessage{}
		for j, value := range selectFields(&object.Siblings[i], extractor) {
			if value != nil {
				doc[paths[j]] = value
			}
		}
		if len(doc) > 0 {
			documents = append(documents, doc)
		}
	}
	return documents
}

// selected has the value at each path of an extractor, or nil where there is none. It is empty for a version that
// is not JSON.
type selected [][]byte

// at returns the value of the path at a position, or nil.
func (s selected) at(position int) json.RawMessage {
	if len(s) == 0 {
		return nil
	}
	return s[position]
}

// selectFields returns the fields of a version, unless api.CheckJSON would reject it. The two cost about the same.
func selectFields(sibling *vclock.Sibling, extractor *jsontext.Extractor) selected {
	if sibling.Tombstone || !api.IsJSON(sibling.ContentType) || !utf8.Valid(sibling.Value) {
		return nil
	}
	return extractor.Extract(sibling.Value, api.MaxJSONDepth)
}

// MayHaveFields reports whether the index entries of an object depend on its values.
func MayHaveFields(object vclock.Object) bool {
	return object.IsDocument() || slices.ContainsFunc(object.Siblings, func(s vclock.Sibling) bool { return api.IsJSON(s.ContentType) })
}

// mergeableFields is extractFields for an object of a merge bucket.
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
		names[i] = SplitPath(path)
	}
	return names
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
	value = truncate(value, maxEntryValueLen)
	return value + key, len(value)
}
