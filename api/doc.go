// Package api defines the JSON documents of the HTTP API as Go types. The server writes them;
// clients and tests read them. httpapi/openapi.json describes the same documents.
package api

// Response is a response document: any type that embeds Source.
type Response interface {
	// Meta returns the document's Source, which the client fills in.
	Meta() *ResponseMeta
}

// ResponseMeta records where a response came from. It is not part of the JSON, and servers leave it
// empty.
type ResponseMeta struct {
	From string `json:"-"` // base URL of the node
	Raw  []byte `json:"-"` // the document as received; decoded values may share its memory
}

// Meta implements Response.
func (s *ResponseMeta) Meta() *ResponseMeta { return s }
