package httpapi

import (
	"bytes"
	"encoding/json"
	"mime"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/storage/vclock"
)

// mediaType returns the part of a content type before its parameters, in lower case.
func mediaType(contentType string) string {
	media, _, _ := strings.Cut(contentType, ";")
	return strings.ToLower(strings.TrimSpace(media))
}

// isJSON reports whether values of a content type are JSON documents.
func isJSON(contentType string) bool {
	return contentType == vclock.TypeJSON || len(contentType) >= len(vclock.TypeJSON) &&
		mediaType(contentType) == vclock.TypeJSON
}

// isText reports whether values of a content type are text in UTF-8, provided that they are valid
// UTF-8.
func isText(contentType string) bool {
	if contentType == vclock.TypeText {
		return true
	}
	media := mediaType(contentType)
	switch {
	case strings.HasPrefix(media, "text/"), strings.HasSuffix(media, "+json"),
		strings.HasSuffix(media, "+xml"),
		media == "application/xml", media == "application/yaml", media == "application/javascript":
	default:
		return false
	}
	_, params, _ := mime.ParseMediaType(contentType)
	switch strings.ToLower(params["charset"]) {
	case "", "utf-8", "utf8", "us-ascii", "ascii":
		return true
	}
	return false
}

// typeFetch is what fetch and XMLHttpRequest, in browsers and Node.js, declare for any string by
// themselves.
const typeFetch = "text/plain;charset=UTF-8"

// declaredType returns the content type that a PUT declares, unchanged. It returns "" if there is
// none, or only one that curl or fetch adds by itself.
func declaredType(h http.Header) (string, error) {
	values := h["Content-Type"]
	if len(values) > 1 {
		return "", invalid("there are %d Content-Type headers: send one", len(values))
	}
	if len(values) == 0 {
		return "", nil
	}
	return checkType(values[0])
}

// checkType checks a declared content type for declaredType.
func checkType(t string) (string, error) {
	switch t {
	case "", typeFetch:
		return "", nil
	case vclock.TypeJSON, vclock.TypeText, vclock.TypeBytes:
		return t, nil
	default:
		if len(t) > maxContentType {
			return "", invalid("a Content-Type has at most %d bytes, this one has %d",
				maxContentType, len(t))
		}
		media := mediaType(t)
		if _, _, err := mime.ParseMediaType(media); err != nil || !strings.Contains(media, "/") ||
			!printable(t) {
			return "", invalid("Content-Type %s: use type/subtype, such as text/plain", quoted(t))
		}
		if media == "application/x-www-form-urlencoded" {
			return "", nil
		}
		return t, nil
	}
}

// checkEncoding refuses a part of a body, or a compressed one, which would be taken for the whole.
func checkEncoding(h http.Header) error {
	if len(h["Content-Range"]) > 0 {
		return invalid("Content-Range: a value is written as a whole")
	}
	for _, v := range h["Content-Encoding"] {
		if v != "" && !strings.EqualFold(v, "identity") {
			return refusal(codeEncoding, "Content-Encoding %s: only identity is taken. Send the "+
				"bytes as they are; to store a compressed file, leave the header out", quoted(v))
		}
	}
	return nil
}

func printable(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// contentType returns the type that a value is stored with: the declared one, or one that the bytes
// suggest.
func contentType(declared string, value []byte) (string, error) {
	switch {
	case declared == "":
		if checkJSON(value) == jsonGood {
			return vclock.TypeJSON, nil
		}
		if utf8.Valid(value) {
			return vclock.TypeText, nil
		}
		return vclock.TypeBytes, nil
	case isJSON(declared):
		if fault := checkJSON(value); fault != jsonGood {
			return "", invalid("the body is declared %s, but %v: correct it, or send it as "+
				"text/plain or application/octet-stream", quoted(declared), fault)
		}
	}
	return declared, nil
}

// maxDepth is how deep a JSON value may be nested: as deep as Go's decoder allows, minus the answer
// around it.
const maxDepth = 9_990

// jsonFault is the reason why an answer cannot embed bytes as a JSON value.
type jsonFault uint8

const (
	jsonGood jsonFault = iota
	jsonSyntax
	jsonDepth
	jsonText // not UTF-8
)

// String returns the reason, for errors.
func (f jsonFault) String() string {
	return [...]string{
		"valid", "the JSON is malformed", "the JSON is nested deeper than 9990 levels",
		"the JSON is not UTF-8",
	}[f&3]
}

// checkJSON checks that b is one JSON value in UTF-8 (RFC 8259).
func checkJSON(b []byte) jsonFault {
	switch {
	case bytes.Count(b, []byte("["))+bytes.Count(b, []byte("{")) > maxDepth && tooDeep(b):
		return jsonDepth
	case !json.Valid(b):
		return jsonSyntax
	case !utf8.Valid(b):
		return jsonText
	}
	return jsonGood
}

// tooDeep reports whether brackets are nested deeper than maxDepth.
func tooDeep(b []byte) bool {
	depth, quoted := 0, false
	for i := 0; i < len(b) && depth <= maxDepth; i++ {
		switch c := b[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		}
	}
	return depth > maxDepth
}
