package client

import "sync"

// Session returns a client that carries causal contexts from request to request, and shares the
// connections. It provides read-your-writes and monotonic reads for each key, on any node and at
// any level. Its writes replace the versions that it has seen, and concurrent writes by others
// become siblings. Listings are not part of the session.
//
// Requests for the same key must not overlap. A session keeps a few hundred bytes per key, so
// create one for each user or task.
func (c *Client) Session() *Client {
	other := *c
	other.session = &session{contexts: map[string]string{}}
	return &other
}

// session has the latest context of each key, by path. A nil session remembers nothing.
type session struct {
	mu       sync.Mutex
	contexts map[string]string
}

// context returns the causal context to send for a key.
func (s *session) context(path string) string {
	if s == nil {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.contexts[path]
}

// remember stores the context of a response. NoContext does not replace an earlier one, which
// covers more.
func (s *session) remember(path, context string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if context != NoContext || s.contexts[path] == "" {
		s.contexts[path] = context
	}
}

// replace stores the context from a transaction. There, NoContext also stands for a deleted key, so
// it does replace an earlier revision.
func (s *session) replace(path, context string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.contexts[path] = context
}
