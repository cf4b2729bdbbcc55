package store

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// maxDocument limits the bytes of a response that is not an object. A page of a listing has 1,000 names.
const maxDocument = 16 << 20

// responseGuard turns a response that S3 cannot have written into an error, which is retried. The S3
// library would take a proxy's 404 for a missing object, its 403 for a missing permission, and its page
// with status 200 for a finished upload, an empty listing or the content of an object.
type responseGuard struct {
	next http.RoundTripper
}

// RoundTrip sends a request, and checks the response.
func (g responseGuard) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := g.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	isObject := request.Method == http.MethodGet && request.URL.RawQuery == "" && response.StatusCode < http.StatusMultipleChoices
	if isObject && !isHTML(response.Header.Get("Content-Type")) {
		return response, nil
	}

	body, err := io.ReadAll(io.LimitReader(response.Body, maxDocument))
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return nil, err
	}
	if isObject || !isFromS3(request, response, body) {
		return nil, fmt.Errorf("the response is not from S3 (is a proxy restarting, or AWS_ENDPOINT_URL wrong?): status %d, body %.80q", response.StatusCode, body)
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, nil
}

// isFromS3 judges a response by its body, because some services declare even empty ones as HTML.
func isFromS3(request *http.Request, response *http.Response, body []byte) bool {
	var document struct {
		XMLName xml.Name
		Code    string
	}
	isXML := xml.Unmarshal(body, &document) == nil
	isError := isXML && document.XMLName.Local == "Error" && document.Code != ""
	query := request.URL.Query()

	switch status := response.StatusCode; {
	case status == http.StatusNoContent:
		return request.Method == http.MethodDelete
	case status == http.StatusRequestedRangeNotSatisfiable:
		return true
	case status == http.StatusForbidden && query.Has("location"):
		return true // the library then learns the region from the next request
	case status == http.StatusForbidden && request.Method == http.MethodPut && len(body) == 0:
		return true // a refused upload is never taken for loss
	case status >= http.StatusMultipleChoices:
		return isError
	case isError || isHTML(http.DetectContentType(body)):
		return false
	case query.Has("list-type"):
		return isXML && strings.HasPrefix(document.XMLName.Local, "List")
	case query.Has("location"):
		return isXML
	}
	return response.Header.Get("ETag") != "" || response.Header.Get("X-Amz-Request-Id") != ""
}

func isHTML(contentType string) bool { return strings.HasPrefix(contentType, "text/html") }
