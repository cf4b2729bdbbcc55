package kv

import (
	"encoding/base64"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

// partialETagPrefix begins the ETag of a partial value, after the quote.
const partialETagPrefix = api.Partial + "-"

// partialETag returns the ETag for some fields of the object with the ETag whole. It is a hash, because whole may be
// a revision, which a write would accept.
func partialETag(whole string, selection *fields.Selection) string {
	digest := ring.Digest([]byte(whole + selection.String()))
	return `"` + partialETagPrefix + string(appendHex(nil, digest)) + `"`
}

// writePartial adds the JSON object for the selected fields of one value, and its metadata. Imports and
// restores refuse the field "partial", and the version is withheld because a revision is a context too.
func writePartial(out *call.Response, sibling *vclock.Sibling, view view) {
	if view.preview == noPreview {
		out.Buf = append(out.Buf, asJSON.prefix()...)
		view.fields.Write(sibling, func(part []byte) { writeValue(out, asJSON, part) })
	} else {
		writePartialPreview(out, sibling, view)
	}
	out.Buf = appendTypeAndTimes(out.Buf, vclock.TypeJSON, sibling)
	out.Buf = append(out.Buf, `,"version":"`+api.Partial+`","partial":true}`...)
}

// writePartialPreview adds the fields of writePreview, for the object with the selected fields.
func writePartialPreview(out *call.Response, sibling *vclock.Sibling, view view) {
	out.Buf = append(out.Buf, `{"preview":"`...)
	encoder := base64.NewEncoder(base64.StdEncoding, valueWriter{out})
	size := 0
	view.fields.Write(sibling, func(part []byte) {
		room := max(0, int(view.preview)-size)
		_, _ = encoder.Write(part[:min(room, len(part))]) // valueWriter cannot fail
		size += len(part)
	})
	_ = encoder.Close()
	out.Buf = appendInt(out.Buf, `","size":`, size)
}

// valueWriter adds bytes to a response, which records any error itself.
type valueWriter struct{ out *call.Response }

func (w valueWriter) Write(encoded []byte) (int, error) {
	writeValue(w.out, asJSON, encoded)
	return len(encoded), nil
}
