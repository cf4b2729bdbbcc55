package kv

import (
	"math"

	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/storage/vclock"
)

// previewSize is how many bytes of each value a response has. It lets a client look at values of
// unknown size with a bounded transfer.
type previewSize int

// noPreview selects complete values, in the encoding that suits their content type.
const noPreview previewSize = 0

// parsePreview parses the "preview" parameter.
func parsePreview(params *call.Query) previewSize {
	return previewSize(params.Int("preview", 1, math.MaxInt32, int(noPreview)))
}

// writePreview adds the JSON object for the beginning of one value, its size and its metadata. The
// bytes are in a field of their own, so that no client takes them for the value and writes them back.
func writePreview(out *call.Response, sibling *vclock.Sibling, size previewSize) {
	out.Buf = append(out.Buf, `{"preview":"`...)
	writeValue(out, asBase64, sibling.Value[:min(int(size), len(sibling.Value))])
	out.Buf = appendInt(out.Buf, `","size":`, len(sibling.Value))
	out.Buf = appendSiblingMetadata(out.Buf, sibling)
}
