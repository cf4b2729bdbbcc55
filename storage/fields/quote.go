package fields

import (
	"fmt"
	"regexp"
	"strings"
)

// Some valid paths, such as tags[], are almost always the syntax of another database, and would give an
// empty index. Users must therefore quote them. Bucket settings store them without those quotes, which older
// nodes could not decode.

// foreignSyntax has the parts of such paths, each with the reason to omit it.
var foreignSyntax = []struct {
	pattern *regexp.Regexp
	advice  string
}{
	{regexp.MustCompile(`^\$\.`), "a path begins with the name of a top-level field"},
	{regexp.MustCompile(`^[-+]|(?i)([ :](asc|desc)|:-1)$`), "an index has no direction, and reverse=true queries it in descending order"},
	{regexp.MustCompile(`(\[\*?\]|\.\*)$`), "an index matches every member of an array or set"},

	// This matches the whole path, because no other one is equivalent.
	{regexp.MustCompile(`.*(\[|\.\*\.).*`), "a path consists of names and dots, and cannot select a position in an array or a field of its elements: store the values in an array of their own, and index that"},
}

var (
	escapeName   = strings.NewReplacer(`"`, `\"`, `\`, `\\`, `.`, `"."`)
	unescapeName = strings.NewReplacer(`\"`, `"`, `\\`, `\`, `"."`, `.`)
)

// Quote converts an index from the form in bucket settings to the form that users write. It does not
// change the latter.
func Quote(index string) string { return mapPaths(index, quoteForeignSyntax) }

// QuoteAll returns a new slice with the result of Quote for each index.
func QuoteAll(indexes []string) (quoted []string) {
	for _, index := range indexes {
		quoted = append(quoted, Quote(index))
	}
	return quoted
}

// Unquote is the inverse of Quote. It does not change any other text.
func Unquote(index string) string {
	if !strings.Contains(index, quotedPrefix) {
		return index
	}
	return mapPaths(index, func(path string) string {
		plain, isQuoted := unquoteNames(path)
		if !isQuoted || quoteForeignSyntax(plain) != path {
			return path
		}
		return plain
	})
}

// CheckQuotes returns an error for the user if an index lacks the quotes that Quote adds.
func CheckQuotes(index string) error {
	for path := range strings.SplitSeq(index, ",") {
		if err := checkPathQuotes(path); err != nil {
			return fmt.Errorf("index %q: %w", index, err)
		}
	}
	return nil
}

func checkPathQuotes(path string) error {
	meant, advice := stripForeignSyntax(path)
	if advice == "" {
		return nil
	}
	if meant != "" {
		advice += fmt.Sprintf(": write %s instead of %s", meant, path)
	}
	return fmt.Errorf("%s; if the field really has this name, write %s", advice, quoteForeignSyntax(path))
}

// stripForeignSyntax returns the path that the user probably means. advice is "" if that is the same.
func stripForeignSyntax(path string) (meant, advice string) {
	if strings.HasPrefix(path, ".") {
		return path, ""
	}
	for _, syntax := range foreignSyntax {
		if syntax.pattern.MatchString(path) {
			path = syntax.pattern.ReplaceAllString(path, "")
			advice = syntax.advice
		}
	}
	return path, advice
}

// quoteForeignSyntax quotes each name in a path that has foreign syntax, as in ."$"."id".
func quoteForeignSyntax(path string) string {
	if _, advice := stripForeignSyntax(path); advice == "" {
		return path
	}
	return quoteNames(path)
}

func quoteNames(path string) string { return quotedPrefix + escapeName.Replace(path) + `"` }

// unquoteNames is the inverse of quoteNames for a valid plain path.
func unquoteNames(path string) (plain string, ok bool) {
	plain = unescapeName.Replace(strings.TrimSuffix(strings.TrimPrefix(path, quotedPrefix), `"`))
	return plain, checkPlainPath(plain) == nil && quoteNames(plain) == path
}

func mapPaths(index string, convert func(path string) string) string {
	paths := strings.Split(index, ",")
	for i := range paths {
		paths[i] = convert(paths[i])
	}
	return strings.Join(paths, ",")
}
