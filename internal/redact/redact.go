// Package redact keeps the names of keys out of logs, and out of messages for anybody but the client
// that has sent them. A key is often a secret, such as a session ID, or personal, such as an email address.
package redact

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Key returns the fingerprint of a key or prefix: the first four hex digits of its SHA-256. That is enough
// to recognize a known key. A longer one would let a reader find a short key by trying all candidates.
// The empty string stays empty.
func Key[K ~string | ~[]byte](key K) string {
	if len(key) == 0 {
		return ""
	}
	sum := sha256.Sum256([]byte(key))
	return fmt.Sprintf("sha256:%x", sum[:2])
}

// namedKey matches a key as request.DescribeKey names it.
var namedKey = regexp.MustCompile(`key "(?:[^"\\]|\\.)*" of bucket`)

// Message replaces the keys that an error for a client names by their fingerprints.
func Message(text string) string {
	return namedKey.ReplaceAllStringFunc(text, func(match string) string {
		quoted := match[strings.Index(match, `"`) : strings.LastIndex(match, `"`)+1]
		key, err := strconv.Unquote(quoted)
		if err != nil {
			key = quoted // it is not a valid Go string, but must still be hidden
		}
		return "key " + Key(key) + " of bucket"
	})
}
