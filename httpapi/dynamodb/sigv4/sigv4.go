// Package sigv4 verifies AWS Signature Version 4, as clients of DynamoDB's API use it: in the
// Authorization header of a request to the path "/". It knows nothing of users, performs no I/O, and
// keeps no state.
//
// A signature covers the body, so verification has two steps. Parse checks all that the headers can
// tell, and lets a server reject a request before it reads the body. Signature.Verify does the rest.
//
// Invariants:
//
//   - A valid signature covers the host, the operation (X-Amz-Target), the time and the body.
//   - No error contains any part of a request's credentials.
//   - The work is linear in the size of the request.
//
// The algorithm is specified in
// https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html.
package sigv4

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// MaxSkew is how far the time of a signature may be from the server's, in either direction. Within
// it, a request that was recorded can be replayed.
const MaxSkew = 15 * time.Minute

const (
	algorithm   = "AWS4-HMAC-SHA256"
	scopeSuffix = "/dynamodb/aws4_request" // follows the date and the region
	timeLayout  = "20060102T150405Z"
	dateLength  = len("20060102")

	maxCredential    = 512 // bytes
	maxSignedHeaders = 64
)

// The values of Error.Type, which are DynamoDB's. All have the HTTP status 400.
const (
	Incomplete = "IncompleteSignatureException" // the signature is malformed
	Invalid    = "InvalidSignatureException"    // it is wrong, or too old
)

// Error is the type of all errors of this package. It is safe to log, and to send to the client.
type Error struct {
	Type    string // Incomplete or Invalid
	Message string
}

// Error returns the message.
func (e *Error) Error() string { return e.Message }

func newError(errorType, format string, args ...any) error {
	return &Error{Type: errorType, Message: fmt.Sprintf(format, args...)}
}

// Signature is what a request claims. None of it is proven until Verify has succeeded.
type Signature struct {
	// Credential is the access key, the date, the region and the service. For one secret key,
	// signatures with the same Credential have the same Key. It must not be logged.
	Credential string
	// AccessKey is the first part of Credential. It must not be logged.
	AccessKey string

	scope         string // the rest of Credential
	timestamp     string // the X-Amz-Date header
	signedHeaders string // names in lower case and ascending order, separated by semicolons
	mac           [sha256.Size]byte
}

// Key is the signing key for one Signature.Credential. It is as sensitive as the secret key.
type Key [sha256.Size]byte

// Parse reads the signature from the headers of a request, and checks its form and its time. Any
// region is accepted.
func Parse(r *http.Request, now time.Time) (Signature, error) {
	if r.URL.Path != "/" || r.URL.RawQuery != "" {
		return Signature{}, newError(Incomplete, "a signed request must go to the path / and have no query: remove them from the endpoint URL")
	}
	headers := r.Header["Authorization"]
	if len(headers) != 1 {
		return Signature{}, newError(Incomplete, "the request has %d Authorization headers: send one", len(headers))
	}

	var s Signature
	if err := s.parseAuthorization(headers[0]); err != nil {
		return Signature{}, err
	}
	if err := s.parseCredential(); err != nil {
		return Signature{}, err
	}
	if err := checkSignedHeaders(s.signedHeaders); err != nil {
		return Signature{}, err
	}
	if err := s.parseTimestamp(r.Header["X-Amz-Date"], now); err != nil {
		return Signature{}, err
	}
	return s, nil
}

// parseAuthorization splits an Authorization header into its three parameters.
func (s *Signature) parseAuthorization(header string) error {
	parameters, ok := strings.CutPrefix(header, algorithm+" ")
	if !ok {
		return newError(Incomplete, "the Authorization header must begin with %s: DynamoDB's API accepts only Signature Version 4", algorithm)
	}

	var digits string
	count := 0
	for parameter := range strings.SplitSeq(parameters, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(parameter), "=")
		switch name {
		case "Credential":
			s.Credential = value
		case "SignedHeaders":
			s.signedHeaders = value
		case "Signature":
			digits = value
		}
		count++
	}
	if count != 3 || s.Credential == "" || s.signedHeaders == "" || digits == "" {
		return newError(Incomplete, "the Authorization header must have the parameters Credential, SignedHeaders and Signature, once each")
	}

	mac, err := hex.DecodeString(digits)
	if err != nil || len(mac) != len(s.mac) {
		return newError(Incomplete, "the parameter Signature must have 64 hexadecimal digits")
	}
	copy(s.mac[:], mac)
	return nil
}

// parseCredential splits s.Credential into the access key and the scope.
func (s *Signature) parseCredential() error {
	if len(s.Credential) > maxCredential || strings.Count(s.Credential, "/") != 4 {
		return newError(Incomplete, "the parameter Credential must have the form ACCESS_KEY/DATE/REGION%s, in at most %d bytes", scopeSuffix, maxCredential)
	}
	s.AccessKey, s.scope, _ = strings.Cut(s.Credential, "/")
	if !strings.HasSuffix(s.scope, scopeSuffix) {
		return newError(Invalid, "the request is signed for another service: the parameter Credential must end with %s", scopeSuffix)
	}
	return nil
}

// checkSignedHeaders checks a list of header names. It must have no duplicates, or a small request
// could make the server hash one large header many times.
func checkSignedHeaders(names string) error {
	if names != strings.ToLower(names) || strings.Count(names, ";") >= maxSignedHeaders {
		return newError(Incomplete, "the parameter SignedHeaders must have at most %d names, in lower case", maxSignedHeaders)
	}

	previous := ""
	required := 0
	for name := range strings.SplitSeq(names, ";") {
		if name <= previous {
			return newError(Incomplete, "the names in the parameter SignedHeaders must be sorted and distinct")
		}
		if name == "host" || name == "x-amz-target" {
			required++
		}
		previous = name
	}
	if required != 2 {
		return newError(Incomplete, "the parameter SignedHeaders must include host and x-amz-target")
	}
	return nil
}

// parseTimestamp checks the values of the X-Amz-Date header against the scope and the clock.
func (s *Signature) parseTimestamp(values []string, now time.Time) error {
	if len(values) == 1 && len(values[0]) == len(timeLayout) {
		s.timestamp = values[0]
	}
	signedAt, err := time.Parse(timeLayout, s.timestamp)
	if err != nil {
		return newError(Incomplete, "the request must have one X-Amz-Date header, of the form %s", timeLayout)
	}
	if date, _, _ := strings.Cut(s.scope, "/"); date != s.timestamp[:dateLength] {
		return newError(Invalid, "the date in the parameter Credential differs from that in the X-Amz-Date header")
	}

	// Some SDKs recognize the first words of these messages, and then correct their clock.
	const skewed = "%s: the request was signed at %s, and this node's clock shows %s; they may differ by at most 15 minutes"
	switch age := now.Sub(signedAt); {
	case age > MaxSkew:
		return newError(Invalid, skewed, "Signature expired", s.timestamp, now.UTC().Format(timeLayout))
	case age < -MaxSkew:
		return newError(Invalid, skewed, "Signature not yet current", s.timestamp, now.UTC().Format(timeLayout))
	}
	return nil
}

// DeriveKey returns the signing key for s.Credential. It costs about as much as Verify, so a server
// should keep the result for as long as the credential and the secret key remain the same.
func (s *Signature) DeriveKey(secretKey string) Key {
	key := []byte("AWS4" + secretKey)
	for part := range strings.SplitSeq(s.scope, "/") {
		key = hmacSHA256(key, []byte(part))
	}
	return Key(key)
}

// Verify returns nil if the request, with this body, was signed with key. r must be the request that
// was parsed. The comparison takes constant time.
func (s *Signature) Verify(key Key, r *http.Request, body []byte) error {
	buffer := make([]byte, 0, 768) // enough for the headers of the AWS SDKs
	requestHash := sha256.Sum256(s.appendCanonicalRequest(buffer, r, body))

	text := append(buffer, algorithm+"\n"...)
	text = appendLine(text, s.timestamp)
	text = appendLine(text, s.scope)
	text = hex.AppendEncode(text, requestHash[:])

	if !hmac.Equal(hmacSHA256(key[:], text), s.mac[:]) {
		return newError(Invalid, "the signature does not match: check that the secret key is the password that goes with this access key, and that no proxy changes the Host header, another signed header or the body")
	}
	return nil
}

// appendCanonicalRequest appends the form of the request whose hash is signed.
func (s *Signature) appendCanonicalRequest(text []byte, r *http.Request, body []byte) []byte {
	text = appendLine(text, r.Method)
	text = append(text, "/\n\n"...) // the path, and the empty query
	for name := range strings.SplitSeq(s.signedHeaders, ";") {
		text = append(text, name...)
		text = append(text, ':')
		for i, value := range headerValues(r, name) {
			if i > 0 {
				text = append(text, ',')
			}
			text = appendWithSingleSpaces(text, value)
		}
		text = append(text, '\n')
	}
	text = append(text, '\n')
	text = appendLine(text, s.signedHeaders)

	// X-Amz-Content-Sha256 is never trusted, so there is no way to leave the body unsigned.
	bodyHash := sha256.Sum256(body)
	return hex.AppendEncode(text, bodyHash[:])
}

// headerValues returns the values of a header, including those that net/http moves out of r.Header.
func headerValues(r *http.Request, name string) []string {
	switch name {
	case "host":
		return []string{r.Host}
	case "transfer-encoding":
		return r.TransferEncoding
	}
	return r.Header.Values(name)
}

// appendWithSingleSpaces appends the words of value, with one space between them.
func appendWithSingleSpaces(text []byte, value string) []byte {
	if strings.IndexByte(value, ' ') < 0 && strings.IndexByte(value, '\t') < 0 {
		return append(text, value...)
	}
	words := strings.FieldsFunc(value, func(c rune) bool { return c == ' ' || c == '\t' })
	return append(text, strings.Join(words, " ")...)
}

func appendLine(text []byte, line string) []byte {
	return append(append(text, line...), '\n')
}

func hmacSHA256(key, text []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(text)
	return mac.Sum(nil)
}
