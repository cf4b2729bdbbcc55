package fields

import (
	"fmt"
	"regexp"
	"strings"
)

// maxListedNames bounds the names in all paths of a filter or a selection, because each condition may cost a pass
// over the members of its field.
const maxListedNames = 64

// unsupportedSyntax has the syntax of other databases that would silently find no field, each with what to do
// instead. It includes all of foreignSyntax, whose advice is about indexes.
var unsupportedSyntax = []struct {
	pattern *regexp.Regexp
	advice  string
}{
	{regexp.MustCompile(`^\$\.`), `a path begins with the name of a top-level field, as in address.city`},
	{regexp.MustCompile(`^[{"]|\[`), `a path consists of names and dots, and cannot select within an array: name the array itself`},
	{regexp.MustCompile(`\*`), `a path has no wildcards: name each field, or the object that contains them; without fields, values are whole`},
	{regexp.MustCompile(`^[-!]`), `a field cannot be excluded: name the fields that you want`},
	{regexp.MustCompile(`^\+|(?i)([ :](asc|desc)|:-1)$`), `a path has no direction: write only the name`},
}

// pathList collects the paths that a request names.
type pathList struct {
	paths []string
	names int // in all paths
}

// add validates a path as users write it, and returns its position in the list.
func (l *pathList) add(written string) (int, error) {
	if err := checkSupported(written); err != nil {
		return 0, err
	}
	path := written
	if plain, isQuoted := unquoteNames(written); isQuoted {
		path = plain
	}
	if err := checkPath(path); err != nil {
		return 0, err
	}

	l.names += len(SplitPath(path))
	if l.names > maxListedNames {
		return 0, fmt.Errorf("too many fields: all paths together may have at most %d names", maxListedNames)
	}
	l.paths = append(l.paths, path)
	return len(l.paths) - 1, nil
}

// checkSupported returns an error if a path has unsupportedSyntax, and is not quoted.
func checkSupported(path string) error {
	if strings.HasPrefix(path, ".") {
		return nil
	}
	for _, syntax := range unsupportedSyntax {
		if syntax.pattern.MatchString(path) {
			return fmt.Errorf("%s; if the field really has this name, write %.300s", syntax.advice, quoteNames(path))
		}
	}
	return nil
}
