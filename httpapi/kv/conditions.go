package kv

import (
	"net/http"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// contextToken returns the context that the client sent in the Rondo-Context header or in the
// "context" parameter.
func contextToken(header http.Header, query *KeyQuery) (token string, present bool, err error) {
	values := header["Rondo-Context"]
	switch {
	case len(values) == 0:
		return query.context, query.context != "", nil
	case len(values) > 1:
		return "", false, problem.Invalid("the request has %d Rondo-Context headers: send one", len(values))
	case query.context != "" && values[0] != query.context:
		return "", false, problem.Invalid("the Rondo-Context header and the context parameter are different: send only one of them")
	}
	return values[0], true, nil
}

// decodeContext decodes a token that was issued for c.Key. An invalid token is an error: treating it
// as "no context" would turn the write into a blind write. For api.NoContext, it returns nil.
func decodeContext(c *call.Call, token string) (*vclock.Context, error) {
	if token == api.NoContext {
		return nil, nil
	}
	if token == api.Exists {
		return nil, problem.Invalid("the context %q is a condition for writes: omit it from a read", token)
	}
	if token == api.Partial {
		return nil, problem.Invalid("the context %q is from a read with fields, and writing that value would erase the other fields: read the key without fields, or send a PATCH without a context", token)
	}
	if len(token) > vclock.MaxToken {
		return nil, problem.Invalid("a context may have at most %d bytes, but this one has %d", vclock.MaxToken, len(token))
	}
	decoded, err := c.Tokens.Decode(c.BucketID, c.Key, token)
	if err != nil || decoded.IsRevision() != c.Linearizable {
		return nil, problem.Invalid("the context is malformed, truncated or altered, or was issued for another key, by another cluster, or before the bucket was dropped: read this key, and send the context of that response")
	}
	return &decoded, nil
}

// setWriteContext stores in options which versions a write replaces.
func setWriteContext(c *call.Call, options *quorum.WriteOptions, token string) (err error) {
	if token == api.Exists {
		options.MustExist = true
		return nil
	}
	options.EmptyContext = token == api.NoContext
	options.Context, err = decodeContext(c, token)
	return err
}

// setWriteConditions stores in options what a write depends on: its context and, in a linearizable
// bucket, its conditional headers and its idempotency key. A patch in a merge bucket may have If-Match: *.
func setWriteConditions(c *call.Call, query *KeyQuery, options *quorum.WriteOptions) error {
	header := c.Request.Header
	token, hasToken, err := contextToken(header, query)
	if err != nil {
		return err
	}

	isConditional := len(header["If-Match"]) > 0 || len(header["If-None-Match"]) > 0
	// A node that has not yet heard of a linearizable bucket must not answer like a merge bucket.
	patchesExisting := c.Merge && c.Request.Method == http.MethodPatch && requiresExistence(header.Get("If-Match"))
	switch {
	case c.Linearizable:
		token, hasToken, err = tokenFromConditionalHeaders(header, token, hasToken)
		if err != nil {
			return err
		}
		options.ID, err = idempotencyKey(header, c.Now())
	case len(header["Idempotency-Key"]) > 0 && (!isConditional || patchesExisting): // clients add one to a condition unasked
		// Clients depend on this refusal. They conclude from its reason that no attempt with the header
		// was applied, on any node, and send a patch with If-Match: * again without it.
		refusal := problem.Invalid("the header Idempotency-Key needs a bucket with consistency=linearizable. In this one, omit it, and retry a write only if it was never sent or its outcome is not_applied; otherwise read the key first")
		refusal.Reason = api.ReasonNotLinearizable
		return refusal
	case patchesExisting:
		// A causal context is not a condition, so a session may send its own as well.
		options.MustExist = true
		hasToken = hasToken && token != api.NoContext
		_, _, err = tokenFromConditionalHeaders(header, "", false)
	default:
		err = rejectConditionalHeaders(header, "conditional writes and locks need a linearizable bucket. Set consistency=linearizable on a new bucket before its first write. In this one, Rondo-Context makes a write replace exactly what was read")
	}
	if err != nil || !hasToken {
		return err
	}
	return setWriteContext(c, options, token)
}

// requiresExistence reports whether an If-Match header asks only that the key has a value.
func requiresExistence(ifMatch string) bool {
	return ifMatch == "*" || trimQuotes(ifMatch) == api.Exists
}

// tokenFromConditionalHeaders translates If-Match or If-None-Match into the equivalent context
// token. Without these headers, it returns the token that it was given.
func tokenFromConditionalHeaders(header http.Header, token string, hasToken bool) (string, bool, error) {
	if len(header["If-Unmodified-Since"]) > 0 || len(header["If-Modified-Since"]) > 0 {
		return "", false, problem.Invalid("a date cannot distinguish two changes within one second: send If-Match with the ETag of a read")
	}

	ifMatch := header["If-Match"]
	ifNoneMatch := header["If-None-Match"]
	conditions := len(ifMatch) + len(ifNoneMatch)
	switch {
	case conditions == 0:
		return token, hasToken, nil
	case conditions > 1 || hasToken:
		return "", false, problem.Invalid("the request has several conditions. Send one: If-Match with the ETag of a read, If-None-Match: * if the key must not exist, or Rondo-Context")
	case len(ifNoneMatch) == 1 && ifNoneMatch[0] == "*":
		return api.NoContext, true, nil
	case len(ifNoneMatch) == 1:
		return "", false, problem.Invalid("If-None-Match: %s: on a write it can only be *, which means that the key must not exist", problem.QuoteInput(ifNoneMatch[0]))
	case ifMatch[0] == "*":
		return api.Exists, true, nil
	}

	// A proxy that compresses responses makes ETags weak. The revision in them is still exact.
	revision := trimQuotes(strings.TrimPrefix(ifMatch[0], "W/"))
	if strings.HasPrefix(revision, partialETagPrefix) {
		return api.Partial, true, nil // decodeContext explains why it is refused
	}
	isNumber := revision != "" && strings.Trim(revision, "0123456789") == ""
	if !isNumber && revision != api.NoContext && revision != api.Exists {
		return "", false, problem.Invalid(`If-Match: %s: send one ETag of this key exactly as it was received, such as "1797000000000000001", or * if the key must exist`, problem.QuoteInput(ifMatch[0]))
	}
	return revision, true, nil
}

// idempotencyKey parses the Idempotency-Key header. It returns the zero ID if there is none.
func idempotencyKey(header http.Header, now time.Time) (register.ID, error) {
	var none register.ID
	values := header["Idempotency-Key"]
	if len(values) == 0 {
		return none, nil
	}
	if len(values) > 1 {
		return none, problem.Invalid("the request has %d Idempotency-Key headers: send one", len(values))
	}

	id, err := register.ParseID(trimQuotes(values[0]))
	if err != nil {
		return none, problem.Invalid("Idempotency-Key: %s: %v", problem.QuoteInput(values[0]), err)
	}
	if ahead := id.Time().Sub(now); ahead > register.MaxAhead {
		return none, problem.Reject(api.CodeIdempotencyKeyAhead, "Idempotency-Key: %s has a timestamp %v in the future: check the clocks of the client and of this node", problem.QuoteInput(values[0]), ahead.Round(time.Second))
	}
	return id, nil
}

// trimQuotes removes one leading and one trailing double quote, if present.
func trimQuotes(s string) string {
	return strings.TrimSuffix(strings.TrimPrefix(s, `"`), `"`)
}

// rejectKeyHeaders is rejectConditionalHeaders for a request that is not on one key, and so cannot
// honor a context either.
func rejectKeyHeaders(header http.Header, reason string) error {
	if len(header["Rondo-Context"]) > 0 {
		return problem.Invalid("Rondo-Context: %s", reason)
	}
	return rejectConditionalHeaders(header, reason)
}

// rejectConditionalHeaders returns an error with the given reason if a request has a conditional
// header or an idempotency key. Ignoring one could lose updates.
func rejectConditionalHeaders(header http.Header, reason string) error {
	return rejectHeaders(header, reason, "If-Match", "If-None-Match", "If-Unmodified-Since", "If-Modified-Since", "Idempotency-Key")
}

// rejectTxnConditions is rejectKeyHeaders for a transaction, which does honor an idempotency key.
func rejectTxnConditions(header http.Header) error {
	const reason = `in a transaction, each operation has its own condition: send it as "context"`
	return rejectHeaders(header, reason, "If-Match", "If-None-Match", "If-Unmodified-Since", "If-Modified-Since", "Rondo-Context")
}

func rejectHeaders(header http.Header, reason string, names ...string) error {
	for _, name := range names {
		if len(header[name]) > 0 {
			return problem.Invalid("%s: %s", name, reason)
		}
	}
	return nil
}
