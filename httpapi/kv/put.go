package kv

import (
	"errors"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// typeMergePatch is the content type of a JSON merge patch (RFC 7396).
const typeMergePatch = "application/merge-patch+json"

// Put serves PUT of a key. It validates the path and the headers before it reads the body, so a client
// that expects 100-continue does not send the body of an invalid request.
func (h *Handlers) Put(c *call.Call, query KeyQuery) error {
	options, err := h.prepareWrite(c, &query)
	if err != nil {
		return err
	}
	declared, err := declaredContentType(c.Request.Header)
	if err != nil {
		return err
	}

	if err := c.ReadBody(h.config.MaxValue); err != nil {
		return err
	}
	contentType, err := storedContentType(declared, c.Body)
	if err != nil {
		return err
	}

	value := request.Value{ContentType: contentType, Bytes: c.Body, TTL: query.ttl, Expiry: query.expiry}
	return h.writeAndRespond(c, &query, value, options)
}

// Patch serves PATCH of a key, which changes individual fields of a JSON object.
func (h *Handlers) Patch(c *call.Call, query KeyQuery) error {
	options, err := h.prepareWrite(c, &query)
	if err != nil {
		return err
	}
	declared, err := declaredContentType(c.Request.Header)
	if err != nil {
		return err
	}
	if declared != "" && declared != fetchDefaultType && !api.IsJSON(declared) {
		return problem.Invalid("Content-Type %s: a patch must be JSON (%s)", problem.QuoteInput(declared), typeMergePatch)
	}

	if err := c.ReadBody(h.config.MaxValue); err != nil {
		return err
	}
	if err := checkPatch(c.Body); err != nil {
		return err
	}

	value := request.Value{Patch: true, ContentType: vclock.TypeJSON, Bytes: c.Body, TTL: query.ttl}
	return h.writeAndRespond(c, &query, value, options)
}

// checkPatch rejects a patch that is malformed, so that the status does not depend on the key or on a
// condition.
func checkPatch(patch []byte) error {
	if err := call.CheckJSON(patch); err != nil {
		return problem.Invalid(`a patch must be a JSON object, such as {"a":1}, but %v`, err)
	}
	err := document.CheckPatch(patch)
	if errors.Is(err, document.ErrTooManyFields) {
		return request.Reject(api.CodeTooLarge, "%v", err)
	}
	if err != nil {
		return problem.Invalid("%v", err)
	}
	return nil
}

// Delete serves DELETE of a key. It writes a tombstone, even if the key does not exist.
func (h *Handlers) Delete(c *call.Call, query KeyQuery) error {
	options, err := h.prepareWrite(c, &query)
	if err != nil {
		return err
	}
	if query.erase {
		return h.erase(c, &query, options)
	}
	return h.writeAndRespond(c, &query, request.Value{Delete: true}, options)
}

// prepareWrite validates the path and the conditions of a write, and returns the coordinator's
// options for it.
func (h *Handlers) prepareWrite(c *call.Call, query *KeyQuery) (quorum.WriteOptions, error) {
	options := quorum.WriteOptions{
		W:           query.levels.w,
		DW:          query.levels.dw,
		Sloppy:      query.levels.sloppy,
		StartBy:     c.Deadline,
		FullReceipt: query.fullReceipt || h.config.TraceReplicas,
		ReturnValue: query.returnValue,
	}
	if err := h.parseKeyAndOpenBucket(c, call.KVPrefix, query.levels); err != nil {
		return options, err
	}
	if err := CheckWritable(h.config.Node); err != nil {
		return options, err
	}
	err := setWriteConditions(c, query, &options)
	return options, err
}

// writeAndRespond passes a write to the coordinator, and sends the response.
func (h *Handlers) writeAndRespond(c *call.Call, query *KeyQuery, value request.Value, options quorum.WriteOptions) error {
	// The cluster may have become read-only while the body was arriving.
	if err := CheckWritable(h.config.Node); err != nil {
		return err
	}
	table, err := h.tableOf(c)
	if err != nil {
		return err
	}
	if err := checkTableWrite(c, table, &value); err != nil {
		return err
	}

	ctx, cancel := c.Context()
	defer cancel()
	options.ReservedBytes = c.Memory.Held()
	c.LogDetails.ReplicasAsked = time.Now()
	result, err := h.config.Coordinator.Put(ctx, ring.NewKey(c.BucketID, c.Key), value, options)
	if err == nil {
		err = CheckStillWritable(h.config.Node)
	}
	if err != nil {
		c.Body = nil // a slow replica may still be reading the buffer, so it must not be reused
		return err
	}

	c.LogDetails.Replicas = result.Receipt.Replicas

	// A small write can return large values, and the client may take minutes to read them. The code is not
	// "overloaded", after which clients repeat a write.
	if !c.Memory.TryGrow(totalValueBytes(result.Object)) {
		return &request.Error{
			Code:    api.CodeQuorumUnavailable,
			Outcome: api.Unknown,
			Detail:  "the write was applied, but this node has no memory to return its values: read the key",
		}
	}
	sendWriteResult(c, query, &value, &result)
	return nil
}

// sendWriteResult sends the response to a successful write.
func sendWriteResult(c *call.Call, query *KeyQuery, value *request.Value, result *quorum.WriteResult) {
	c.Scratch = c.Tokens.AppendEncoded(c.Scratch[:0], c.BucketID, c.Key, result.Context)
	token := string(c.Scratch)

	out := &c.Response
	out.Header()["Rondo-Context"] = []string{token}
	if result.Context.IsRevision() {
		out.Header()["Etag"] = []string{`"` + token + `"`}
	}
	out.BeginJSON(http.StatusOK)

	out.Buf = appendKeyFields(out.Buf[:0], c.Bucket, c.Key, token)
	out.Buf = appendWrittenVersion(out.Buf, c.Scratch, result)
	if !value.Delete {
		out.Buf = append(out.Buf, `,"content_type":`...)
		out.Buf = appendString(out.Buf, value.ContentType)
	}
	out.Buf = appendExpiry(out.Buf, result.Expiry)
	if result.Replayed {
		out.Buf = append(out.Buf, `,"replayed":true`...)
	}
	if result.ResultExpired {
		out.Buf = append(out.Buf, `,"result_expired":true`...)
	} else if query.returnValue {
		writeValuesField(out, result.Object, wholeValues)
	}
	out.Buf = append(out.Buf, `,"receipt":`...)
	out.Buf = appendWriteReceipt(out.Buf, &result.Receipt, query.fullReceipt)
	out.Buf = append(out.Buf, "}\n"...)
	out.Finish()
}

// appendWrittenVersion appends the "version" field of a write: the dot or, for a register, the
// revision, which is also its context token.
func appendWrittenVersion(dst, token []byte, result *quorum.WriteResult) []byte {
	dst = append(dst, `,"version":"`...)
	if result.Context.IsRevision() {
		dst = append(dst, token...)
	} else {
		dst = appendDot(dst, result.Dot)
	}
	return append(dst, '"')
}
