package call

import (
	"net/http"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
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

// SingleKeyOnly is the reason for rejecting a conditional header on any other request.
const SingleKeyOnly = "conditions are supported only for requests on one key"

// rejectIgnoredInput returns an error if a request has something that no handler would read, and
// that the client may have meant as a restriction.
func (c *Call) rejectIgnoredInput() error {
	method := c.Request.Method
	if method == http.MethodGet || method == http.MethodDelete {
		if err := c.RequireNoBody(); err != nil {
			return err
		}
	}
	if !c.IsWrite() {
		return nil
	}
	checksConditions := strings.HasPrefix(c.Request.URL.Path, KVPrefix) || c.Request.URL.Path == api.TxnPath
	for name := range c.Request.Header {
		if name == "Idempotency-Key" && c.AcceptsIdempotencyKey {
			continue
		}
		if !checksConditions && slices.Contains(conditionHeaders, name) {
			return problem.Invalid("%s: %s", name, SingleKeyOnly)
		}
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
