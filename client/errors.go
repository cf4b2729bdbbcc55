package client

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
)

// Codes of errors without an answer. Their Status is 0.
const (
	CodeUnreachable api.Code = "unreachable" // could not connect, so nothing was sent
	CodeNoAnswer    api.Code = "no_answer"   // the request may have arrived
)

// ErrValueForgotten means that a write WAS applied, but that the value which Options.ReturnValue
// asked for is gone: the answer to the first attempt was lost, and the cluster no longer has that
// result. The write returns its Object, without Values, together with this error. Do not repeat it.
var ErrValueForgotten = errors.New("the write was applied, but its resulting value is no longer known")

// Error is a failed request. For a write, Outcome says whether any replica may have it:
// api.NotApplied or api.Unknown.
type Error struct {
	api.Problem               // the node's answer; From is its base URL
	RetryAfter  time.Duration // how long the node asks to wait; 0 = it did not say
	Err         error         // why there is no answer; nil if there is one

	date             time.Time // the node's clock, to the second; zero = it did not say
	closesConnection bool      // the response had "Connection: close"
	followsUncertain bool      // another attempt of the same write may be applied
}

// Error returns the detail, code and outcome in one line.
func (e *Error) Error() string {
	switch e.Code {
	case CodeUnreachable:
		return fmt.Sprintf("connect to %s: %v", e.From, e.Err)
	case CodeNoAnswer:
		return fmt.Sprintf("no answer from %s: %v", e.From, e.Err)
	}
	text := cmp.Or(e.Detail, e.Title, http.StatusText(e.Status))
	if e.Code == "" {
		text += fmt.Sprintf(" (%d from %s", e.Status, e.From)
	} else {
		text += fmt.Sprintf(" (%d %s", e.Status, e.Code)
	}
	ofRing := e.Code == api.CodeRingUnavailable || e.Code == api.CodeNodeNotFound ||
		e.Code == api.CodeConflict || e.Code == api.CodeNotReady
	switch {
	case e.Outcome == api.Unknown && ofRing:
		text += "; it may happen yet"
	case e.Outcome == api.Unknown:
		text += "; outcome unknown: some replica may have it"
	case e.Code == api.CodeInvalidArgument, e.Code == api.CodePreconditionFailed,
		e.Code == api.CodeReadOnly:
		// clearly, nothing was done
	case e.Outcome == api.NotApplied:
		text += "; nothing was changed"
	}
	return text + ")"
}

// Unwrap returns the error of the transport or the context.
func (e *Error) Unwrap() error { return e.Err }

// ofEncryption says what to do if client and node do not agree on how to encrypt; "" = they do.
func ofEncryption(err error) string {
	var (
		name    x509.HostnameError
		unknown x509.UnknownAuthorityError
		refused *tls.CertificateVerificationError
	)
	switch {
	case errors.Is(err, http.ErrSchemeMismatch):
		return "use http://, or start the node with --secret-file or --http-cert"
	case errors.As(err, &unknown):
		return "trust the authority of the cluster, which \"rondo ca\" prints"
	case errors.As(err, &name):
		return "ask the node under one of these, or start it with the name in --http-names"
	case errors.As(err, &refused):
		return "check the clocks, and the file of --http-cert"
	}
	return ""
}

// IsTemporary reports whether the same request may succeed later: no node could be reached, or the
// cluster could not serve it now. Error.Outcome says whether it may be repeated.
func IsTemporary(err error) bool {
	var e *Error
	if !errors.As(err, &e) || ofEncryption(e.Err) != "" {
		return false
	}
	switch e.Status {
	case 0, http.StatusTooManyRequests, http.StatusInternalServerError, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout, http.StatusInsufficientStorage:
		return true
	}
	return false
}

// IsPreconditionFailed reports whether a write was not made because its condition did not hold: of
// two who wanted the same, the other one was first.
func IsPreconditionFailed(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Code == api.CodePreconditionFailed
}

// problem returns the error for an answer that is not a success. If that is not a problem document,
// the error has its text.
func problem(from string, r Request, resp *http.Response, body []byte) *Error {
	e := &Error{closesConnection: resp.Close}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		e.date = date
	}
	if s, err := strconv.Atoi(resp.Header.Get("Retry-After")); err == nil && s >= 0 {
		e.RetryAfter = time.Duration(min(s, 3600)) * time.Second
	}
	if err := json.Unmarshal(body, &e.Problem); err != nil {
		e.Problem = api.Problem{}
		// a proxy's page says no more than its status
		if !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
			e.Detail = strings.TrimSpace(string(body[:min(len(body), 300)]))
		}
	}
	e.Status = resp.StatusCode
	e.Context = cmp.Or(e.Context, resp.Header.Get("Rondo-Context"))
	if e.Outcome == "" && !r.readOnly() &&
		(e.Status >= 500 || e.Status == http.StatusRequestTimeout) {
		e.Outcome = api.Unknown // the answer of a proxy, which does not know either
	}
	e.Source = api.Source{From: from, Raw: body}
	return e
}
