package topology

import (
	"github.com/rondodb/rondo/internal/humanize"
)

// joinNames joins the names of nodes for a sentence.
func joinNames(names []string) string {
	if len(names) == 0 {
		return "no node"
	}
	return humanize.AndList(names)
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
