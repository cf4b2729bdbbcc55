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

// Codes of errors for which there was no error response. Their Status is 0.
const (
	CodeUnreachable api.Code = "unreachable" // could not connect, so nothing was sent
	CodeNoAnswer    api.Code = "no_answer"   // the request may have arrived
	CodeNotSent     api.Code = "not_sent"    // the call ended before its next request, as in the queue for Config.MaxInFlight
	CodeIncomplete  api.Code = "incomplete"  // Client.DeletePrefix has stopped early
)

// ErrResultExpired means that a write WAS applied, but that the value which Options.ReturnValue
// or a transaction's get asked for is gone: the answer to the first attempt was lost, and the cluster
// no longer has that result. The write returns its result, without Values, together with this error.
// Do not repeat it.
var ErrResultExpired = errors.New("the write was applied, but its resulting value is no longer known")

// Error is a failed request. For a write, Outcome says whether any replica may have it:
// api.NotApplied or api.Unknown.
type Error struct {
	api.Problem               // the node's response; From is its base URL
	RetryAfter  time.Duration // the Retry-After header; 0 if absent
	Err         error         // the error of the transport, or of the context that ended the call; may be nil

	date             time.Time     // the Date header; zero if absent
	roundTime        time.Duration // how long the round through the nodes took
	closesConnection bool          // the response had "Connection: close"
	followsUncertain bool          // an earlier attempt of the same write may have been applied
}

// Error returns the detail, code, outcome and trace ID in one line.
func (e *Error) Error() string {
	switch e.Code {
	case CodeUnreachable:
		return fmt.Sprintf("connect to %s: %v", e.From, e.Err)
	case CodeNoAnswer:
		return fmt.Sprintf("no response from %s: %v", e.From, e.Err)
	case CodeNotSent:
		return fmt.Sprintf("the call ended before its request could be sent: %v", e.Err)
	case CodeIncomplete:
		return fmt.Sprintf("not all keys were deleted; call DeletePrefix again: %v", e.Err)
	}
	text := cmp.Or(e.Detail, e.Title, http.StatusText(e.Status))
	if e.Code == "" {
		text += fmt.Sprintf(" (%d from %s", e.Status, e.From)
	} else {
		text += fmt.Sprintf(" (%d %s", e.Status, e.Code)
	}
	isClusterChange := e.Code == api.CodeRingUnavailable || e.Code == api.CodeNodeNotFound ||
		e.Code == api.CodeConflict || e.Code == api.CodeNotReady
	switch {
	case e.Outcome == api.Unknown && isClusterChange:
		text += "; it may still take effect"
	case e.Outcome == api.Unknown:
		text += "; outcome unknown: some replica may have it"
	case e.Code == api.CodeInvalidArgument, e.Code == api.CodePreconditionFailed,
		e.Code == api.CodeReadOnly:
		// It is obvious that nothing was changed.
	case e.Outcome == api.NotApplied:
		text += "; nothing was changed"
	}
	if e.TraceID != "" {
		text += "; trace ID " + e.TraceID
	}
	return text + ")"
}

// Unwrap returns the error of the transport or the context.
func (e *Error) Unwrap() error { return e.Err }

// tlsAdvice returns advice for a TLS error, or "" for any other error.
func tlsAdvice(err error) string {
	var (
		name    x509.HostnameError
		unknown x509.UnknownAuthorityError
		refused *tls.CertificateVerificationError
	)
	switch {
	case errors.Is(err, http.ErrSchemeMismatch):
		return "use http://, or start the node with --secret-file or --http-cert"
	case errors.As(err, &name) && isPeerCertificate(name.Certificate):
		return "this is the node's peer or gossip port, not its HTTP port"
	case errors.As(err, &unknown):
		return "trust this cluster's CA certificate, which \"rondo ca\" prints from this cluster's secret"
	case errors.As(err, &name) && name.Host == "rondo": // every certificate of a cluster's CA has this name
		return "this certificate was not issued by the cluster's CA"
	case errors.As(err, &name):
		return "use one of these names, or start it with the name in --http-names"
	case errors.As(err, &refused):
		return "check the clocks, and the file of --http-cert"
	}
	return ""
}

// isPeerCertificate reports whether a certificate is one that nodes present to each other. It names a
// node ID instead of hosts.
func isPeerCertificate(c *x509.Certificate) bool {
	return c != nil && len(c.URIs) == 1 && c.URIs[0].Scheme == "rondo"
}

// IsTemporary reports whether the same request may succeed later: no node could be reached, or the
// cluster could not serve it now. Error.Outcome says whether it may be repeated. The error of a watch
// whose bucket is dropped repeatedly while it reloads the keys is temporary too: the watch starts over.
func IsTemporary(err error) bool {
	if errors.Is(err, errListingRejected) {
		return true
	}
	var e *Error
	if !errors.As(err, &e) || tlsAdvice(e.Err) != "" {
		return false
	}
	switch e.Status {
	case 0, http.StatusTooManyRequests, http.StatusInternalServerError, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout, http.StatusInsufficientStorage:
		return true
	}
	return false
}

// IsPreconditionFailed reports whether a conditional write was rejected because its condition did
// not hold, typically because another client wrote first.
func IsPreconditionFailed(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Code == api.CodePreconditionFailed
}

// IsOutOfBounds reports whether a patch or a transaction was rejected because the result of an "$add"
// would violate its "$min" or "$max". It is false if an earlier attempt may still be applied.
func IsOutOfBounds(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Code == api.CodeOutOfBounds && e.Outcome == api.NotApplied
}

// IsOutsideHistory reports whether a read was refused because the bucket keeps no history, or none for that time.
func IsOutsideHistory(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Reason == api.ReasonOutsideHistory
}

// errorFromResponse converts an unsuccessful response to an Error. If the body is not a problem
// document, its text becomes the detail.
func errorFromResponse(from string, r Request, resp *http.Response, body []byte) *Error {
	e := &Error{closesConnection: resp.Close}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		e.date = date
	}
	if s, err := strconv.Atoi(resp.Header.Get("Retry-After")); err == nil && s >= 0 {
		e.RetryAfter = time.Duration(min(s, 3600)) * time.Second
	}
	if err := json.Unmarshal(body, &e.Problem); err != nil {
		e.Problem = api.Problem{}
		// The HTML page of a proxy adds nothing to the status.
		if !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
			e.Detail = strings.TrimSpace(string(body[:min(len(body), 300)]))
		}
	}
	e.Status = resp.StatusCode
	e.Context = cmp.Or(e.Context, resp.Header.Get("Rondo-Context"))
	switch {
	case e.Outcome != "" || r.isReadOnly():
	case e.Status >= http.StatusInternalServerError || e.Status == http.StatusRequestTimeout:
		e.Outcome = api.Unknown // the response comes from a proxy, which cannot know the outcome
	case e.Code == "":
		e.Outcome = api.NotApplied // a proxy has refused the request
	}
	e.ResponseMeta = api.ResponseMeta{From: from, Raw: body}
	return e
}
