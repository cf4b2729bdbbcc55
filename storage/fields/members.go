package fields

import (
	"bytes"
	"encoding/json"
	"iter"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/storage/document"
)

// hasMembers reports whether a JSON value is an array or an object.
func hasMembers(value json.RawMessage) bool {
	return len(value) > 0 && (value[0] == '[' || value[0] == '{')
}

// reserveForMembers waits until there is memory to encode the members in the result of extractFields.
// The rules of document.Reserve apply until release.
func reserveForMembers(documents []map[string]json.RawMessage) (release func()) {
	var texts [][]byte
	for _, doc := range documents {
		for _, value := range doc {
			if hasMembers(value) {
				texts = append(texts, value)
			}
		}
	}
	return document.Reserve(nil, texts...)
}

// encodeField returns the encoded values of a field, sorted and distinct: the value itself, or its
// members. It may stop once it has more than limit. Unless isWanted is nil, it selects the members.
func encodeField(value json.RawMessage, limit int, isWanted func(member string) bool) []string {
	if encoded, isScalar := appendJSON(nil, value); isScalar {
		return []string{string(encoded)}
	}
	if !hasMembers(value) {
		return nil
	}
	return collectMembers(value, limit, isWanted)
}

// collectMembers is encodeField for an array or an object.
func collectMembers(value json.RawMessage, limit int, isWanted func(member string) bool) (members []string) {
	seen := map[string]bool{}
	for member := range encodeMembers(value) {
		if seen[member] || isWanted != nil && !isWanted(member) {
			continue
		}
		seen[member] = true
		members = append(members, member)
		if len(members) > limit {
			break
		}
	}
	slices.Sort(members)
	return members
}

// encodeMembers yields the encoded members of an array or an object. They may repeat.
func encodeMembers(value json.RawMessage) iter.Seq[string] {
	return func(yield func(string) bool) {
		if value[0] == '[' {
			yieldElements(value, yield)
		} else {
			yieldTrueFields(value, yield)
		}
	}
}

// yieldElements yields the encoded elements of a JSON array.
func yieldElements(array []byte, yield func(string) bool) {
	for element := range api.ArrayElements(array) {
		encoded, ok := appendJSON(nil, element)
		if ok && !yield(string(encoded)) {
			return
		}
	}
}

// yieldTrueFields yields the encoded names of the fields of a JSON object whose value is true. If a name
// occurs more than once, the last occurrence wins.
func yieldTrueFields(object []byte, yield func(string) bool) {
	isTrue := map[string]bool{}
	for name, value := range api.ObjectFields(object) {
		isTrue[name] = string(bytes.TrimSpace(value)) == "true"
	}
	for name, isMember := range isTrue {
		if isMember && !yield(string(appendString(nil, name))) {
			return
		}
	}
}
