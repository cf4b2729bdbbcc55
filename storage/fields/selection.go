package fields

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/jsontext"
	"github.com/rondodb/rondo/storage/vclock"
)

// Selection is the fields of a value that a reader wants. It is safe for concurrent use.
type Selection struct {
	paths     []string   // sorted by their names, so that the fields of one object are adjacent
	names     [][]string // indexed like paths
	extractor *jsontext.Extractor
}

// ParseSelection parses paths that are separated by commas. Its errors are meant for users.
func ParseSelection(text string) (*Selection, error) {
	var list pathList
	for path := range strings.SplitSeq(text, ",") {
		if _, err := list.add(path); err != nil {
			return nil, fmt.Errorf("%.100q: %w", path, err)
		}
	}
	slices.SortFunc(list.paths, func(a, b string) int { return slices.Compare(SplitPath(a), SplitPath(b)) })
	s := &Selection{paths: list.paths, names: splitPaths(list.paths)}
	for i := 1; i < len(s.paths); i++ {
		if commonNames(s.names[i-1], s.names[i]) == len(s.names[i-1]) {
			return nil, fmt.Errorf("%q is already selected by %q: omit one of them", s.paths[i], s.paths[i-1])
		}
	}
	s.extractor = jsontext.NewExtractor(s.names)
	return s, nil
}

// String returns a text that is equal for selections of the same fields, and only for those.
func (s *Selection) String() string { return strings.Join(s.paths, ",") }

// Write calls write with the consecutive parts of a JSON object that has those selected fields which a value
// has, nested as in the value and byte for byte. It copies no field, so a part is valid only during the call.
func (s *Selection) Write(sibling *vclock.Sibling, write func(part []byte)) {
	doc := selectFields(sibling, s.extractor)
	syntax := []byte("{")
	var previous []string // the names of the field that was written last
	for i, names := range s.names {
		value := doc.at(i)
		if len(value) == 0 {
			continue
		}
		common := commonNames(previous, names)
		if previous != nil {
			syntax = append(syntax, strings.Repeat("}", len(previous)-1-common)+","...)
		}
		for _, name := range names[common:] {
			syntax = append(api.AppendString(syntax, name), ":{"...)
		}
		write(syntax[:len(syntax)-len("{")]) // the last name has the value instead
		write(value)
		syntax = syntax[:0]
		previous = names
	}
	write(append(syntax, strings.Repeat("}", max(1, len(previous)))...))
}

// commonNames returns with how many equal names two paths begin.
func commonNames(a, b []string) (count int) {
	for count < min(len(a), len(b)) && a[count] == b[count] {
		count++
	}
	return count
}
