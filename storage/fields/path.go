package fields

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// quotedPrefix begins a path that consists of one quoted name. No other path begins with a dot.
const quotedPrefix = `."`

// PathOf returns the path of a top-level field, whose name must be valid UTF-8. That is the name itself,
// unless it needs quotes.
func PathOf(name string) string {
	if !strings.ContainsAny(name, ".,") && checkPlainPath(name) == nil {
		return name
	}
	var path strings.Builder
	path.WriteString(quotedPrefix)
	for _, c := range name {
		switch {
		case c == '"' || c == '\\':
			path.WriteString(`\` + string(c))
		case c == ',' || unicode.IsControl(c): // commas and line breaks separate paths, even inside quotes
			fmt.Fprintf(&path, `\u%04x`, c)
		default:
			path.WriteRune(c)
		}
	}
	path.WriteByte('"')
	return path.String()
}

// SplitPath returns the field names in a valid path, outermost first.
func SplitPath(path string) []string {
	if name, isQuoted := unquotePath(path); isQuoted {
		return []string{name}
	}
	return strings.Split(path, ".")
}

func unquotePath(path string) (name string, ok bool) {
	if !strings.HasPrefix(path, quotedPrefix) {
		return "", false
	}
	name, err := strconv.Unquote(path[1:])
	return name, err == nil
}

// checkPath returns an error unless a path is valid. Each field has only one valid path, because queries
// and settings compare indexes by their text.
func checkPath(path string) error {
	if !strings.HasPrefix(path, quotedPrefix) {
		return checkPlainPath(path)
	}
	name, ok := unquotePath(path)
	if !ok || name == "" || len(name) > maxPathLen {
		return fmt.Errorf(`a quoted field name must be a JSON string of 1 to %d bytes, with \u002c for a comma, as in ."user.email"`, maxPathLen)
	}
	if canonical := PathOf(name); path != canonical {
		return fmt.Errorf("write the field %s as %s", path, canonical)
	}
	return nil
}

func checkPlainPath(path string) error {
	if len(path) > maxPathLen || !utf8.ValidString(path) || strings.ContainsFunc(path, unicode.IsControl) {
		return fmt.Errorf("a field must be printable text of at most %d bytes", maxPathLen)
	}
	for name := range strings.SplitSeq(path, ".") {
		trimmed := strings.TrimSpace(name)
		if trimmed == "" {
			return errors.New(`a field name is empty: a dot goes between the names of nested fields, as in "address.city"`)
		}
		if trimmed != name {
			return fmt.Errorf("the field name %q begins or ends with white space: write %q", name, trimmed)
		}
	}
	return nil
}
