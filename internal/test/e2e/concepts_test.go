//go:build system && unix

package e2e

import "testing"

// The examples of the introductory pages print what their text blocks show.
func TestConceptsAndAPIPages(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	for _, page := range []string{"../../../docs/concepts.md", "../../../docs/api.md"} {
		r.prints(allCode(t, page, "text"), r.bash("", allCode(t, page, "sh")))
	}
}
