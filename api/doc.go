// Package api defines the JSON documents of the HTTP API as Go types. The server writes them;
// clients and tests read them. httpapi/openapi.json describes the same documents.
//
// The package is stable, except for the functions that are marked as internal, and the types of previews
// and diagnostics. docs/stability.md lists those.
package api

// Response is a response document: any type that embeds ResponseMeta.
type Response interface {
	// Meta returns the document's ResponseMeta, which the client fills in.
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
