package call

import (
	"net/http"
	"slices"
	"strings"

	"github.com/rondodb/rondo/httpapi/problem"
)

// Unknown headers are ignored, because proxies add their own. But one that begins with one of
// conditionPrefixes and is not among conditionHeaders is probably a misspelled condition.
var (
	conditionPrefixes = []string{"If", "Idempoten", "Rondo-Co", "Rondo_", "X-Rondo-Co"}
	conditionHeaders  = []string{
		"If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since", "Idempotency-Key", "Rondo-Context",
	}
)

// rejectIgnoredInput returns an error if a request has something that no handler would read, and
// that the client may have meant as a restriction.
func (c *Call) rejectIgnoredInput() error {
	method := c.Request.Method
	takesNoBody := method == http.MethodGet || method == http.MethodDelete
	if takesNoBody && c.Request.ContentLength > 0 {
		return c.unexpectedBodyError()
	}
	if !c.IsWrite() {
		return nil
	}
	for name := range c.Request.Header {
		if isMisspelledCondition(name) {
			return problem.Invalid("unknown header %s: did you mean If-Match, If-None-Match, Idempotency-Key or Rondo-Context?", problem.QuoteInput(name))
		}
	}
	return nil
}

func isMisspelledCondition(header string) bool {
	for _, prefix := range conditionPrefixes {
		if strings.HasPrefix(header, prefix) {
			return !slices.Contains(conditionHeaders, header)
		}
	}
	return false
}

func (c *Call) unexpectedBodyError() error {
	return problem.Invalid("%s %s takes no body: use query parameters", c.Request.Method, c.Request.URL.Path)
}
