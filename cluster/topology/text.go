package topology

import (
	"fmt"
	"strings"
)

// pluralize formats a number with its noun.
func pluralize(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// joinNames joins names for a sentence.
func joinNames(names []string) string {
	switch len(names) {
	case 0:
		return "no node"
	case 1:
		return names[0]
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// oneOf returns "n1", or "one of n1 and n2".
func oneOf(names []string) string {
	if len(names) == 1 {
		return names[0]
	}
	return "one of " + joinNames(names)
}

// namesWithIsOrAre returns "n1 is", or "n1 and n2 are".
func namesWithIsOrAre(names []string) string {
	if len(names) == 1 {
		return names[0] + " is"
	}
	return joinNames(names) + " are"
}

// truncate returns at most the first limit bytes of s.
func truncate(s string, limit int) string {
	return s[:min(len(s), limit)]
}
