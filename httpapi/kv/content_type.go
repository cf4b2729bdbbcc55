package kv

import (
	"mime"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxContentType is the size limit of a content type in bytes.
const maxContentType = 255

// Content types that clients send by default, and that therefore say nothing about the value.
const (
	fetchDefaultType = "text/plain;charset=UTF-8"          // fetch and XMLHttpRequest, for any string
	curlDefaultType  = "application/x-www-form-urlencoded" // curl -d
)

// declaredContentType returns the validated Content-Type of a request; see checkDeclaredType.
func declaredContentType(header http.Header) (string, error) {
	values := header["Content-Type"]
	if len(values) > 1 {
		return "", problem.Invalid("the request has %d Content-Type headers: send one", len(values))
	}
	if len(values) == 0 {
		return "", nil
	}
	return checkDeclaredType(values[0])
}

// checkDeclaredType validates a content type and returns it unchanged. It returns "" for the default
// type of curl.
func checkDeclaredType(contentType string) (string, error) {
	switch contentType {
	case "", fetchDefaultType, vclock.TypeJSON, vclock.TypeText, vclock.TypeBytes: // the common ones need no parsing
		return contentType, nil
	}

	if len(contentType) > maxContentType {
		return "", problem.Invalid("a Content-Type may have at most %d bytes, but this one has %d", maxContentType, len(contentType))
	}
	media := mediaType(contentType)
	_, _, err := mime.ParseMediaType(media)
	if err != nil || !strings.Contains(media, "/") || !call.IsPrintable(contentType) {
		return "", problem.Invalid("Content-Type %s: use type/subtype, such as text/plain", problem.QuoteInput(contentType))
	}
	if media == curlDefaultType {
		return "", nil
	}
	return contentType, nil
}

// storedContentType returns the content type with which a value is stored: the declared one or, if
// that is "", one detected from the bytes. A value that is declared as JSON must be valid JSON.
func storedContentType(declared string, value []byte) (string, error) {
	if declared == "" {
		return detectContentType(value), nil
	}
	if declared == fetchDefaultType {
		detected := detectContentType(value)
		if detected == vclock.TypeJSON {
			return "", problem.Invalid(`the body could be text or JSON, because fetch sends the Content-Type %s for any string: set "Content-Type: application/json" or "Content-Type: text/plain"`, fetchDefaultType)
		}
		return detected, nil
	}
	if !api.IsJSON(declared) {
		return declared, nil
	}
	if err := call.CheckJSON(value); err != nil {
		return "", problem.Invalid("the body is declared %s, but %v: correct it, or send it as text/plain or application/octet-stream", problem.QuoteInput(declared), err)
	}
	return declared, nil
}

// embeddedValueType returns the content type with which a value in a batch is stored.
func embeddedValueType(value *api.Value) (string, error) {
	declared, err := checkDeclaredType(value.ContentType)
	if err != nil {
		return "", err
	}
	// No HTTP library fills in this field, so its sender means text.
	isDefaultType := declared == fetchDefaultType || (declared == "" && value.ContentType != "")
	if isDefaultType && utf8.Valid(value.Data) {
		return vclock.TypeText, nil
	}
	return storedContentType(declared, value.Data)
}

// detectContentType classifies a value as JSON, UTF-8 text or binary.
func detectContentType(value []byte) string {
	switch {
	case api.CheckJSON(value) == nil:
		return vclock.TypeJSON
	case utf8.Valid(value):
		return vclock.TypeText
	}
	return vclock.TypeBytes
}

// mediaType returns a content type without its parameters, in lower case.
func mediaType(contentType string) string {
	media, _, _ := strings.Cut(contentType, ";")
	return strings.ToLower(strings.TrimSpace(media))
}

// isUTF8Text reports whether a content type denotes text in UTF-8 or ASCII. Text without a charset
// counts as UTF-8.
func isUTF8Text(contentType string) bool {
	if contentType == vclock.TypeText {
		return true
	}
	if !isTextMedia(mediaType(contentType)) {
		return false
	}
	_, params, _ := mime.ParseMediaType(contentType)
	switch strings.ToLower(params["charset"]) {
	case "", "utf-8", "utf8", "us-ascii", "ascii":
		return true
	}
	return false
}

func isTextMedia(media string) bool {
	switch media {
	case "application/xml", "application/yaml", "application/javascript":
		return true
	}
	return strings.HasPrefix(media, "text/") || strings.HasSuffix(media, "+xml")
}
