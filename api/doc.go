// Package api defines the JSON documents of the HTTP API as Go types. The server writes them;
// clients and tests read them. httpapi/openapi.json describes the same documents.
package api

// Answer is a document that a node sent: any type that embeds Source.
type Answer interface {
	// Origin returns where the document came from. The client that read it fills this in.
	Origin() *Source
}

// Source says where an answer came from. It is not part of the document; servers leave it empty.
type Source struct {
	From string `json:"-"` // base URL of the node
	Raw  []byte `json:"-"` // the document as received
}

// Origin makes every document that embeds a Source an Answer.
func (s *Source) Origin() *Source { return s }
