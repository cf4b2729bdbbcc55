package kv

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Constant header values. All responses share these slices, so they must never be modified.
var (
	oneSibling    = []string{"1"}
	noSniff       = []string{"nosniff"}
	sandboxPolicy = []string{"sandbox; default-src 'none'"}
	byteRanges    = []string{"bytes"}
)

// Get serves GET and HEAD of a key. With "wait" and If-None-Match, it is a long poll.
func (h *Handlers) Get(c *call.Call, query KeyQuery) error {
	if err := h.parseKeyAndOpenBucket(c, call.KVPrefix, query.levels); err != nil {
		return err
	}
	options, err := h.readOptions(c, &query)
	if err != nil {
		return err
	}

	scheduler := pipeline.SchedulerOf(c.Response.Writer())
	if scheduler != nil && query.readsPast() {
		scheduler.Detach()
		scheduler = nil
	}
	if query.history.limit != 0 {
		return h.getHistory(c, &query, options)
	}
	var result quorum.ReadResult
	if query.wait > 0 && len(c.Request.Header["If-None-Match"]) > 0 {
		if scheduler != nil {
			scheduler.Detach()
		}
		result, err = h.longPoll(c, options, query.wait)
	} else {
		ctx, cancel := c.Context()
		defer cancel()
		if scheduler != nil {
			options.Scheduler = scheduler
		}
		c.LogDetails.ReplicasAsked = time.Now()
		result, err = h.config.Coordinator.Get(ctx, ring.NewKey(c.BucketID, c.Key), options)
	}
	if err != nil {
		return err
	}
	c.LogDetails.Replicas = result.Receipt.Replicas
	return sendReadResult(c, &query, &result)
}

// readOptions returns the coordinator's options for a read of one key.
func (h *Handlers) readOptions(c *call.Call, query *KeyQuery) (quorum.ReadOptions, error) {
	options := quorum.ReadOptions{
		R:           query.levels.r,
		Sloppy:      query.levels.sloppy,
		At:          query.at,
		FullReceipt: query.fullReceipt || h.config.TraceReplicas,
		Memory:      &c.Memory,
	}
	token, hasToken, err := contextToken(c.Request.Header, query)
	if err != nil || !hasToken {
		return options, err
	}
	if query.readsPast() {
		return options, problem.Invalid(sessionInPast)
	}
	options.Session, err = decodeContext(c, token)
	return options, err
}

// sendReadResult sends the response to a successful read, or returns the problem for a key that
// is missing or has no single raw value.
func sendReadResult(c *call.Call, query *KeyQuery, result *quorum.ReadResult) error {
	valueCount := result.Object.CountValues()
	if valueCount == 0 {
		return keyNotFound(c, result, query.at, query.fullReceipt)
	}

	if query.raw && valueCount > 1 {
		// The error has no context, with which a client could replace values that it has not seen.
		return problem.Reject(api.CodeHasSiblings, "the key has %d concurrent versions, so there is no single raw value: read it without raw=true, merge the versions, and write the result with the context of that read", valueCount)
	}

	etag, token := setObjectHeaders(c, result.Object, valueCount)
	if query.view.fields != nil {
		// A script that copied a missing header would send none, and so make a blind write.
		token = api.Partial
		etag = partialETag(etag, query.view.fields)
		c.Response.Header().Set("Rondo-Context", token)
		c.Response.Header().Set("Etag", etag)
	}
	switch {
	case etagMatches(c.Request.Header["If-None-Match"], etag):
		c.Response.Status = http.StatusNotModified
		c.Response.SendHeader()
	case query.raw:
		sendRawValue(c, firstLiveSibling(result.Object))
	default:
		sendObject(c, result, token, query)
	}
	return nil
}

// keyNotFound returns the problem for a key that was never written, was deleted, or has expired. at is
// that of the read.
func keyNotFound(c *call.Call, result *quorum.ReadResult, at uint64, fullReceipt bool) error {
	p := &api.Problem{
		Code:    api.CodeKeyNotFound,
		Reason:  "never_written",
		Bucket:  c.Bucket,
		Key:     api.Key(c.Key),
		Context: api.NoContext,
		Detail:  "the key was never written, according to the replicas that responded",
		Receipt: appendReadReceipt(nil, &result.Receipt, fullReceipt),
	}
	if !result.Object.Empty() {
		p.Reason = "deleted"
		p.Detail = "the key was deleted, or has expired; a write creates it again"
		p.Context = c.Tokens.Encode(c.BucketID, c.Key, result.Object.Context())
	}
	if len(result.Object.Siblings) > 0 {
		p.Modified = timestampToTime(result.Object.MaxTime())
	}
	if at != 0 {
		p.Detail = "the key had no value at that time, or that value has expired or was erased"
	}
	return p
}

// setObjectHeaders sets the headers that describe an object with valueCount > 0 values, and returns
// its ETag and its context token.
func setObjectHeaders(c *call.Call, object vclock.Object, valueCount int) (etag, token string) {
	// The three header values share one string and one array, to save allocations.
	buf := c.Tokens.AppendEncoded(c.Scratch[:0], c.BucketID, c.Key, object.Context())
	tokenEnd := len(buf)
	buf = appendETag(c, buf, object, buf[:tokenEnd])
	etagEnd := len(buf)
	buf = timestampToTime(firstLiveSibling(object).Time).AppendFormat(buf, http.TimeFormat)
	c.Scratch = buf

	joined := string(buf)
	token = joined[:tokenEnd]
	etag = joined[tokenEnd:etagEnd]
	values := &[3]string{token, etag, joined[etagEnd:]}

	header := c.Response.Header()
	header["Rondo-Context"] = values[0:1:1]
	header["Etag"] = values[1:2:2]
	header["Last-Modified"] = values[2:3:3]
	header["Rondo-Siblings"] = oneSibling
	if valueCount > 1 {
		header["Rondo-Siblings"] = []string{strconv.Itoa(valueCount)}
	}
	return etag, token
}

// sendObject sends the values of an object as a JSON document.
func sendObject(c *call.Call, result *quorum.ReadResult, token string, query *KeyQuery) {
	out := &c.Response
	out.BeginJSON(http.StatusOK)
	out.SendWithLength(totalValueBytes(result.Object), func() {
		out.Buf = appendKeyFields(out.Buf[:0], c.Bucket, c.Key, token)
		writeValuesField(out, result.Object, query.view)
		out.Buf = append(out.Buf, `,"receipt":`...)
		out.Buf = appendReadReceipt(out.Buf, &result.Receipt, query.fullReceipt)
		out.Buf = append(out.Buf, "}\n"...)
		out.Finish()
	})
}

// sendRawValue sends the bare bytes of a value, or the requested ranges of them. Its headers stop a
// browser from running a stored page with the origin of this node.
func sendRawValue(c *call.Call, sibling *vclock.Sibling) {
	out := &c.Response
	header := out.Header()
	header["Content-Type"] = []string{cmp.Or(sibling.ContentType, vclock.TypeBytes)}
	header["X-Content-Type-Options"] = noSniff
	header["Content-Security-Policy"] = sandboxPolicy
	header["Accept-Ranges"] = byteRanges

	if ranges := c.Request.Header["Range"]; len(ranges) > 0 {
		// Hide the other conditional headers from ServeContent.
		rangeRequest := &http.Request{
			Method: c.Request.Method,
			Header: http.Header{"Range": ranges, "If-Range": c.Request.Header["If-Range"]},
		}
		http.ServeContent(rangeWriter{c}, rangeRequest, "", time.Time{}, bytes.NewReader(sibling.Value))
		return
	}

	out.Status = http.StatusOK
	out.SetContentLength(int64(len(sibling.Value)))
	out.SendChunk(sibling.Value)
}

// rangeWriter is the http.ResponseWriter for http.ServeContent. It replaces the plain-text error for
// an unsatisfiable range with a problem document.
type rangeWriter struct {
	call *call.Call
}

func (w rangeWriter) Header() http.Header { return w.call.Response.Header() }

func (w rangeWriter) WriteHeader(status int) {
	out := &w.call.Response
	out.Status = status
	if status == http.StatusRequestedRangeNotSatisfiable {
		out.Header()["Cache-Control"] = call.NoCache // ServeContent has removed it
		w.call.SendError(problem.Reject(problem.RangeNotSatisfiable, "the Range is outside the value; Content-Range gives the size of the value"))
		out.DropOutput() // the error text of ServeContent follows
	}
	out.SendHeader()
}

func (w rangeWriter) Write(chunk []byte) (int, error) {
	w.call.Response.SendChunk(chunk)
	if w.call.Response.IsBroken() {
		return 0, io.ErrClosedPipe
	}
	return len(chunk), nil
}
