package client

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/rondodb/rondo/api"
)

// Session returns a client that carries causal contexts from request to request, and shares the
// connections. It provides read-your-writes and monotonic reads for each key, on any node and at
// any level. Its writes replace the versions that it has seen, and concurrent writes by others
// become siblings. In a linearizable bucket, a put or delete of a key that has changed since fails
// instead; see IsPreconditionFailed. Patches have no such condition, and count as such a change unless
// they return the value. Listings are not part of the session. In a merge bucket, a put or delete replaces
// everything if the session has only patched the key, or has since patched it with Exists or NoContext
// as the context.
//
// Requests for the same key must not overlap. A session keeps a few hundred bytes per key, so
// create one for each user or task.
func (c *Client) Session() *Client {
	other := *c
	other.session = &session{contexts: map[string]sessionContext{}}
	return &other
}

// session has the latest context of each key, by path. A nil session remembers nothing.
type session struct {
	mu       sync.Mutex
	contexts map[string]sessionContext
}

type sessionContext struct {
	token   string
	partial bool // it covers the session's patches, but not the document that they changed
}

// context returns the causal context to send for a key, with a request of an HTTP method.
func (s *session) context(path, method string) string {
	if s == nil {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	context := s.contexts[path]
	if method == http.MethodPatch && isCondition(context.token) {
		return "" // a patch applies to whatever the value is
	}
	if context.partial && (method == http.MethodPut || method == http.MethodDelete) {
		return "" // as for a key that the session has never seen
	}
	return context.token
}

// isCondition reports whether a linearizable bucket would take a context for a condition.
func isCondition(context string) bool {
	return context == NoContext || isRevision(context)
}

// remember stores the context of a response. NoContext does not replace an earlier causal context, which
// covers more. It does replace a revision, because a linearizable key is never stale.
func (s *session) remember(path, context string) {
	s.store(path, sessionContext{token: context})
}

func (s *session) store(path string, context sessionContext) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier := s.contexts[path].token
	if context.token == NoContext && earlier != "" && !isRevision(earlier) {
		context.token = earlier
	}
	s.contexts[path] = context
}

// rememberAbsence is remember for a key that was deleted or not found. The revision of a tombstone would
// stop matching once that is garbage collected.
func (s *session) rememberAbsence(path, context string) {
	if isRevision(context) {
		context = NoContext
	}
	s.remember(path, context)
}

// rememberPatch is remember for a patch that required condition, if any, and returned values. Its revision
// may include writes that the session has not seen. The session then keeps its older condition, so that a
// put cannot overwrite them.
func (s *session) rememberPatch(path, condition, context string, values []api.Value) {
	earlier := s.context(path, http.MethodGet)
	mayHideWrites := isRevision(context) && len(values) == 0 && condition != earlier
	if mayHideWrites && isCondition(earlier) {
		return
	}
	isUnread := (condition == "" || condition == earlier) && s.context(path, http.MethodPut) == ""
	isBlind := isUnread || condition == Exists || condition == NoContext
	s.store(path, sessionContext{token: context, partial: isBlind && len(values) == 0 && !isRevision(context)})
}

// forget removes the contexts of a bucket's keys that begin with prefix.
func (s *session) forget(bucket, prefix string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.contexts, func(path string, _ sessionContext) bool {
		// The escaped form of "." is not a prefix of that of ".a".
		unescaped, _ := url.PathUnescape(path) // pathOf has escaped it
		return strings.HasPrefix(unescaped, keysPath+bucket+"/"+prefix)
	})
}
