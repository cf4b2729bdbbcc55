package client

import (
	"fmt"
	"net/url"
	"strings"
)

// Many proxies decode and normalize paths, so that the key "../b/k" would address another bucket,
// however it is escaped. The client therefore sends only paths that are already normalized.

// explainPath and keysPath are the prefixes of all paths that end with a key.
const explainPath = "/v1/explain/"

// splitKey splits a percent-encoded path at the slash before its key. If it has no key, route is all of it.
func splitKey(path string) (route, escapedKey string) {
	for _, prefix := range [...]string{keysPath, explainPath} {
		if rest, ok := strings.CutPrefix(path, prefix); ok {
			bucket, key, _ := strings.Cut(rest, "/")
			return path[:len(prefix)+len(bucket)], key
		}
	}
	return path, ""
}

// checkPath returns an error if a path is malformed, or if a proxy could take the name of a bucket or
// a user in it for something else.
func checkPath(path string) error {
	if _, err := url.PathUnescape(path); err != nil {
		return fmt.Errorf("build path: %w", err)
	}
	route, _ := splitKey(path)
	segments, isAPI := strings.CutPrefix(route, "/v1/")
	if !isAPI {
		return nil
	}
	for segment := range strings.SplitSeq(segments, "/") {
		name, _ := url.PathUnescape(segment) // checked above
		if !isPlainSegment(name) {
			return invalidArgument(fmt.Sprintf("%q is not a valid name for a bucket or a user: use A-Z a-z 0-9 . _ -, but not . or .. alone", name))
		}
	}
	return nil
}

// protectKey moves a key that a proxy might change from the path to the "key" parameter. Paths and
// queries are percent-encoded, and path must have passed checkPath.
func protectKey(path, query string) (newPath, newQuery string) {
	route, escapedKey := splitKey(path)
	key, _ := url.PathUnescape(escapedKey)
	if key == "" || isPlainKey(key) {
		return path, query
	}
	if query != "" {
		query = "&" + query
	}
	return route + "/", "key=" + EscapeKey(key) + query
}

// isPlainKey reports whether a key stays the same when a proxy decodes and normalizes it.
func isPlainKey(key string) bool {
	for segment := range strings.SplitSeq(key, "/") {
		if !isPlainSegment(segment) {
			return false
		}
	}
	return true
}

func isPlainSegment(segment string) bool {
	for i := range len(segment) {
		if c := segment[i]; !isAlphanumeric(c) && strings.IndexByte("-._~:@=,", c) < 0 {
			return false
		}
	}
	return segment != "" && segment != "." && segment != ".."
}

func isAlphanumeric(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
}
