package kv

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

// view is how much of each value a response has.
type view struct {
	preview previewSize
	fields  *fields.Selection
}

// wholeValues is the view of a request without "preview" and "fields".
var wholeValues view

// parseView parses the parameters "preview" and "fields".
func parseView(params *call.Query) view {
	return view{preview: parsePreview(params), fields: parseFields(params)}
}

// writeSibling adds the JSON object for one value and its metadata.
func (v view) writeSibling(out *call.Response, sibling *vclock.Sibling) {
	switch {
	case v.fields != nil:
		writePartial(out, sibling, v)
	case v.preview != noPreview:
		writePreview(out, sibling, v.preview)
	default:
		writeSibling(out, sibling)
	}
}

// appendContext appends the context token of an object in c.Bucket. With the token of partial values, a write
// could erase the other fields, so they get one that every write refuses.
func (v view) appendContext(dst []byte, c *call.Call, key string, object vclock.Object) []byte {
	if v.fields != nil {
		return append(dst, api.Partial...)
	}
	return c.Tokens.AppendEncoded(dst, c.BucketID, key, object.Context())
}
