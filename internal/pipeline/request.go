package pipeline

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/rondodb/rondo/internal/wire"
)

// inheritedHeaders say who the client is. Each call has those of the upgrade, and none of its own: a
// proxy sees only the upgrade, so the client could forge them.
var inheritedHeaders = []string{"Authorization", "Origin", "Sec-Fetch-Site", "X-Forwarded-For"}

// framingHeaders have no meaning in a pipeline.
var framingHeaders = []string{"Connection", "Content-Length", "Expect", "Host", "Trailer", "Transfer-Encoding", "Upgrade"}

// serverCall is a call on the server.
type serverCall struct {
	conn    *serverConn
	id      uint64
	request *http.Request
	cancel  context.CancelFunc // of the request's context
	body    requestBody
	worker  *worker // nil until the handler starts
}

type requestBody struct{ bytes.Reader }

func (*requestBody) Close() error { return nil }

// requestBuilder builds the requests of one connection.
type requestBuilder struct {
	// base is never canceled, so a call's context needs no registration with it, and can be dropped
	// without being canceled. The connection cancels its calls itself.
	base     context.Context
	template http.Request
}

func newRequestBuilder(ctx context.Context, upgrade *http.Request) requestBuilder {
	header := http.Header{}
	for _, name := range inheritedHeaders {
		if values := upgrade.Header[name]; len(values) > 0 {
			header[name] = values
		}
	}
	return requestBuilder{
		base: context.WithoutCancel(ctx),
		template: http.Request{
			Proto:      upgrade.Proto,
			ProtoMajor: upgrade.ProtoMajor,
			ProtoMinor: upgrade.ProtoMinor,
			Host:       upgrade.Host,
			RemoteAddr: upgrade.RemoteAddr,
			Header:     header,
			Body:       http.NoBody,
		},
	}
}

// build sets the request of a call from the payload of its frame. A request is not supported if
// net/http might reject or alter it, so that an ordinary request decides what becomes of it.
func (b *requestBuilder) build(call *serverCall, payload []byte) (supported bool, err error) {
	r := wire.NewReader(payload, errProtocol)
	method := supportedMethod(r.Bytes())
	target := r.Text()
	header, headerSupported := b.readHeader(&r)
	if r.Err() != nil {
		return false, r.Err()
	}
	if method == "" || !headerSupported || !strings.HasPrefix(target, "/") || strings.Contains(target, " ") {
		return false, nil
	}
	parsed, err := url.ParseRequestURI(target)
	if err != nil {
		return false, nil
	}

	ctx, cancel := context.WithCancel(b.base)
	request := b.template.WithContext(ctx)
	request.Method = method
	request.RequestURI = target
	request.URL = parsed
	request.Header = header
	if body := r.Rest(); len(body) > 0 {
		call.body.Reset(body)
		request.Body = &call.body
		request.ContentLength = int64(len(body))
	}
	call.request = request
	call.cancel = cancel
	return true, nil
}

// supportedMethod returns a method as a string, or "" if a pipeline cannot carry it.
func supportedMethod(method []byte) string {
	for _, supported := range [...]string{http.MethodGet, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodPost} {
		if string(method) == supported {
			return supported
		}
	}
	return ""
}

// readHeader returns the headers of a call. Calls without any of their own share one map.
func (b *requestBuilder) readHeader(r *wire.Reader) (header http.Header, supported bool) {
	supported = true
	readHeaders(r, func(name, value []byte) {
		canonical := http.CanonicalHeaderKey(string(name))
		isReserved := slices.Contains(inheritedHeaders, canonical) || slices.Contains(framingHeaders, canonical)
		if isReserved || !isHeaderName(name) || !isHeaderValue(value) {
			supported = false
			return
		}
		if header == nil {
			header = maps.Clone(b.template.Header)
		}
		header[canonical] = append(header[canonical], string(value))
	})
	if header == nil {
		header = b.template.Header
	}
	return header, supported
}

// isHeaderName reports whether a name consists of ASCII letters, digits and hyphens.
func isHeaderName(name []byte) bool {
	for _, c := range name {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-':
		default:
			return false
		}
	}
	return true
}

// isHeaderValue reports whether a value is printable ASCII without spaces around it.
func isHeaderValue(value []byte) bool {
	for _, c := range value {
		if c < ' ' || c > '~' {
			return false
		}
	}
	return len(bytes.TrimSpace(value)) == len(value)
}
