//go:build system && unix

package e2e

import "testing"

// The example of concepts.md causes no error, and those of api.md print what its text blocks show.
func TestConceptsAndAPIPages(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	r.prints("", r.bash("", allCode(t, "../../../docs/concepts.md", "sh")))

	const apiPage = "../../../docs/api.md"
	r.prints(allCode(t, apiPage, "text"), r.bash("", allCode(t, apiPage, "sh")))
}
