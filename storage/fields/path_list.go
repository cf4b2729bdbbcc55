package fields

import (
	"fmt"
	"strings"
)

// maxListedNames bounds the names in all paths of a filter or a selection, because each may cost a pass
// over a value.
const maxListedNames = 64

// pathList collects the paths that a request names.
type pathList struct {
	paths []string
	names int // in all paths
}

// add validates a path as users write it in an index, and returns it as selectFields takes it.
func (l *pathList) add(written string) (string, error) {
	if err := checkPathQuotes(written); err != nil {
		return "", err
	}
	path := Unquote(written)
	if name, _ := unquotePath(path); strings.HasPrefix(name, "$") {
		path = PathOf(name) // quoted to tell it from an operator
	}
	if err := checkPath(path); err != nil {
		return "", err
	}

	l.names += len(SplitPath(path))
	if l.names > maxListedNames {
		return "", fmt.Errorf("too many fields: all paths together may have at most %d names", maxListedNames)
	}
	l.paths = append(l.paths, path)
	return path, nil
}
