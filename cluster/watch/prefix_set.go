package watch

import (
	"slices"
	"strings"
)

// Limits of a prefixSet, which keep polls small and the check of each written key cheap.
const (
	maxPrefixes     = 8
	maxPrefixLength = 64 // bytes
)

// prefixSet selects the keys that start with any of its elements. It approximates the keys that a
// node watches in one bucket: it may select more, but never fewer. It is never modified, so polls can
// share it.
type prefixSet []string

// matches reports whether the set selects a key. It then also selects every key with that prefix.
func (s prefixSet) matches(key string) bool {
	return slices.ContainsFunc(s, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// with returns a set that also selects the keys with a prefix. If there would be too many elements,
// their common prefix replaces them.
func (s prefixSet) with(prefix string) prefixSet {
	prefix = prefix[:min(len(prefix), maxPrefixLength)]
	if len(s) < maxPrefixes {
		return append(slices.Clone(s), prefix)
	}
	for _, other := range s {
		for !strings.HasPrefix(other, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefixSet{prefix}
}
