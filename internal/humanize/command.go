package humanize

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// plainWord matches text that means nothing special to a shell.
var plainWord = regexp.MustCompile(`^[\w@+:,./-]+$`)

// ShellQuote returns s as one word of a shell command. The result is printable.
func ShellQuote(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	if IsPrintable(s) {
		// Backslashes go outside the quotes too, because fish interprets them inside.
		return "'" + strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`).Replace(s) + "'"
	}

	// With every byte escaped, even a shell that lacks $'…' executes nothing.
	word := "$'"
	for _, b := range []byte(s) {
		word += fmt.Sprintf(`\x%02x`, b)
	}
	return word + "'"
}

// Arguments returns what follows the name of a suggested command. It quotes args, and keeps them from
// being taken for flags. flags, which may be empty, must be quoted already.
func Arguments(flags string, args ...string) string {
	var quoted []string
	for _, arg := range args {
		quoted = append(quoted, ShellQuote(arg))
	}
	words := strings.Join(quoted, " ")
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		return strings.TrimSpace(flags + " -- " + words)
	}
	return strings.TrimSpace(words + " " + flags)
}
