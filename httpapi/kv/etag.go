package kv

import (
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// absentETag is the ETag of a key without a value.
const absentETag = `"` + api.NoContext + `"`

// etagOf returns the ETag of an object in c.Bucket, or absentETag.
func etagOf(c *call.Call, key string, object vclock.Object) string {
	if object.CountValues() == 0 {
		return absentETag
	}
	var token []byte
	if object.IsRegister() {
		token = c.Tokens.AppendEncoded(nil, c.BucketID, key, object.Context())
	}
	etag := appendETag(c, c.Scratch[:0], object, token)
	c.Scratch = etag[:0]
	return string(etag)
}

// appendETag appends the ETag of an object that has values. For a register, that is its context
// token, so that it can serve as the condition of the next write. For other objects it is a hash.
// It overwrites the response buffer, which must hold no unsent output.
func appendETag(c *call.Call, dst []byte, object vclock.Object, token []byte) []byte {
	dst = append(dst, '"')
	if object.IsRegister() {
		dst = append(dst, token...)
		return append(dst, '"')
	}

	// Hash the visible versions as well as the clock: expiry and the bucket's "resolve" setting
	// change what a read returns without changing the clock. Until a dropped bucket is purged, a key
	// can get the same clock again, so the bucket's generation is included too.
	hashed := append(c.Response.Buf[:0], c.BucketID...)
	hashed = vclock.AppendClock(append(hashed, 0), object.Clock)
	for i := range object.Siblings {
		if !object.Siblings[i].Tombstone {
			hashed = appendDot(hashed, object.Siblings[i].Dot)
		}
	}
	c.Response.Buf = hashed[:0]

	dst = appendHex(dst, ring.Digest(hashed))
	return append(dst, '"')
}

// etagMatches reports whether the values of an If-None-Match header match an ETag. It uses the weak
// comparison of RFC 9110, section 13.1.2.
func etagMatches(ifNoneMatch []string, etag string) bool {
	for _, list := range ifNoneMatch {
		for candidate := range strings.SplitSeq(list, ",") {
			candidate = strings.TrimPrefix(strings.TrimSpace(candidate), "W/")
			if candidate == etag || candidate == "*" {
				return true
			}
		}
	}
	return false
}
