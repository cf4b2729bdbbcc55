// Package traceparent parses the traceparent header of W3C Trace Context
// (https://www.w3.org/TR/trace-context/), by which a client names the trace that a request belongs to.
package traceparent

import "strings"

// Header is the name of the header, in the canonical form of net/http.
const Header = "Traceparent"

// length is the size in bytes of a value of version 00, and the minimum for later versions.
const length = 55

// TraceID returns the trace ID in a header value: 32 lowercase hexadecimal digits. It returns "" if the
// value is invalid, which the standard requires receivers to treat like a missing header.
func TraceID(value string) string {
	if len(value) < length {
		return ""
	}
	version, rest, _ := strings.Cut(value, "-")
	traceID, rest, _ := strings.Cut(rest, "-")
	parentID, rest, _ := strings.Cut(rest, "-")
	flags, _, hasMoreFields := strings.Cut(rest, "-")

	if !isHex(version, 2) || version == "ff" {
		return ""
	}
	if version == "00" && hasMoreFields { // only later versions may add fields
		return ""
	}
	if !isID(traceID, 32) || !isID(parentID, 16) || !isHex(flags, 2) {
		return ""
	}
	if strings.ContainsFunc(value, isNotVisibleASCII) { // it could not be sent in a header
		return ""
	}
	return traceID
}

// isID reports whether a field has so many hexadecimal digits, and is not zero.
func isID(field string, digits int) bool {
	return isHex(field, digits) && strings.TrimLeft(field, "0") != ""
}

func isHex(field string, digits int) bool {
	return len(field) == digits && strings.TrimLeft(field, "0123456789abcdef") == ""
}

func isNotVisibleASCII(r rune) bool { return r <= ' ' || r > '~' }
