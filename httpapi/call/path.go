package call

import (
	"net/url"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
)

// Path prefixes that are followed by a bucket, and possibly by a key.
const (
	KVPrefix      = "/v1/kv/"
	WatchPrefix   = "/v1/watch/"
	ExplainPrefix = "/v1/explain/"
	BucketsPrefix = "/v1/buckets/"
)

// RawPath returns the path as the client sent it. If u has no RawPath, Path is just as good for
// splitting: it then differs only in escapes of bytes other than the slash.
func RawPath(u *url.URL) string {
	if u.RawPath != "" {
		return u.RawPath
	}
	return u.Path
}

// SplitBucketAndKey returns the bucket and the key in a path that begins with prefix, and validates the
// bucket name. The bucket ends at the first slash that is not percent-encoded. The key is everything
// after it, decoded once and never normalized. hasKey is false if there is no such slash.
func SplitBucketAndKey(u *url.URL, prefix string) (bucket, key string, hasKey bool, err error) {
	bucket, key, hasKey = strings.Cut(RawPath(u)[len(prefix):], "/")
	if u.RawPath != "" {
		bucket, key, err = unescapeBoth(bucket, key, url.PathUnescape)
		if err != nil { // net/http normally rejects such a path itself
			return "", "", false, problem.Invalid("invalid percent-encoding in the path: %v", err)
		}
	}
	return bucket, key, hasKey, CheckBucketName(bucket)
}

// unescapeBoth decodes two percent-encoded strings.
func unescapeBoth(first, second string, unescape func(string) (string, error)) (string, string, error) {
	first, err := unescape(first)
	if err != nil {
		return "", "", err
	}
	second, err = unescape(second)
	return first, second, err
}

// CheckBucketName returns an error unless clients may use name for a bucket.
func CheckBucketName(name string) error {
	name = strings.TrimSuffix(name, api.RecoveredSuffix)
	switch {
	case len(name) < 1 || len(name) > api.MaxBucketName:
		return problem.Invalid("a bucket name must have 1 to %d bytes, but this one has %d", api.MaxBucketName, len(name))
	case name == "." || name == "..":
		return problem.Invalid("bucket %s: use another name, because clients and proxies remove . and .. from paths", problem.QuoteInput(name))
	case !hasOnlyNameChars(name):
		return problem.Invalid("bucket %s: names may contain only A-Z a-z 0-9 . _ -", problem.QuoteInput(name))
	}
	return nil
}

// hasOnlyNameChars reports whether name is not empty, and consists of ASCII letters, digits, dots,
// underscores and hyphens.
func hasOnlyNameChars(name string) bool {
	for i := range len(name) {
		switch c := name[i]; {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case c == '.', c == '_', c == '-':
		default:
			return false
		}
	}
	return name != ""
}

// IsPrintable reports whether s consists of printable ASCII characters.
func IsPrintable(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// NoSuchPathError returns the error for a path that the API does not have.
func (c *Call) NoSuchPathError() error {
	return problem.Reject(problem.NoSuchPath, "the API has no path %s; see /docs or /openapi.json for all paths", problem.QuoteInput(c.Request.URL.Path))
}
