package call

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/ring"
)

// Path prefixes that are followed by a bucket, and possibly by a key.
const (
	KVPrefix      = "/v1/kv/"
	WatchPrefix   = "/v1/watch/"
	ExplainPrefix = "/v1/explain/"
	DigestsPrefix = "/v1/digests/"
	ExportPrefix  = "/v1/export/"
	ImportPrefix  = "/v1/import/"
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

// HistorySource returns the valid name NAME if the path is /v1/kv/~history.NAME, where backups find the entries of a
// history. Otherwise it returns "". SplitBucketAndKey refuses that path.
func HistorySource(u *url.URL) string {
	name, isHistory := strings.CutPrefix(u.Path, KVPrefix+ring.HistoryBucketPrefix)
	if !isHistory || CheckBucketName(name) != nil {
		return ""
	}
	return name
}

// keyParam is the query parameter that names a key in place of the path, where proxies and HTTP
// libraries might normalize it.
const keyParam = "key"

// WithKeyInPath turns a request for /v1/kv/BUCKET/?key=KEY into one for /v1/kv/BUCKET/KEY, and likewise
// for /v1/explain, so that routing, authorization and logs see only one form. It returns other requests
// unchanged. No route accepts the parameter, so one that is misplaced, empty or repeated is rejected.
func WithKeyInPath(r *http.Request) *http.Request {
	if r.URL.RawQuery == "" || !endsBeforeKey(RawPath(r.URL)) || hasTooManyParams(r.URL.RawQuery) {
		return r
	}
	pairs := strings.Split(r.URL.RawQuery, "&")
	i := slices.IndexFunc(pairs, func(pair string) bool { return strings.HasPrefix(pair, keyParam+"=") })
	if i < 0 {
		return r
	}
	key, err := url.QueryUnescape(strings.TrimPrefix(pairs[i], keyParam+"="))
	if err != nil || key == "" {
		return r
	}

	u := *r.URL
	u.Path += key
	if u.RawPath != "" {
		u.RawPath += url.PathEscape(key)
	}
	u.RawQuery = strings.Join(slices.Delete(pairs, i, i+1), "&")
	rewritten := *r
	rewritten.URL = &u
	return &rewritten
}

// endsBeforeKey reports whether a path ends with the slash between a bucket and a key.
func endsBeforeKey(path string) bool {
	rest, takesKey := strings.CutPrefix(path, KVPrefix)
	if !takesKey {
		rest, takesKey = strings.CutPrefix(path, ExplainPrefix)
	}
	_, key, hasSlash := strings.Cut(rest, "/")
	return takesKey && hasSlash && key == ""
}

// ForwardedPrefix returns the path under which a proxy serves the API, without a final slash, for links
// in the response. It is "" unless the X-Forwarded-Prefix header is a plain path that is safe to echo.
func (c *Call) ForwardedPrefix() string {
	const maxLength = 255
	prefix := strings.TrimSuffix(c.Request.Header.Get("X-Forwarded-Prefix"), "/")
	if !strings.HasPrefix(prefix, "/") || len(prefix) > maxLength {
		return ""
	}
	for segment := range strings.SplitSeq(prefix[1:], "/") {
		if !hasOnlyNameChars(segment) || segment[0] == '.' {
			return ""
		}
	}
	return prefix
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
	switch strings.TrimPrefix(strings.TrimSuffix(c.Request.URL.Path, "/"), "/v1") {
	case "/health", "/healthz", "/healthcheck", "/ready", "/readyz", "/live", "/livez", "/ping", "/status":
		return problem.Reject(problem.NoSuchPath, "the API has no path %s; use GET /readyz for a load balancer, GET /livez for a liveness probe, or GET /v1/cluster/health for the whole cluster", problem.QuoteInput(c.Request.URL.Path))
	}
	return problem.Reject(problem.NoSuchPath, "the API has no path %s; see /docs or /openapi.json for all paths", problem.QuoteInput(c.Request.URL.Path))
}
