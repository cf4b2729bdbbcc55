package kv

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/jsontext"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// bytesPerOperation is the memory of an operation in progress, however small its value.
	bytesPerOperation = 8 << 10

	// shortBatch is how many operations need no reservation. The limit on concurrent batches bounds their total.
	shortBatch = 128
)

// BatchQuery holds the parameters of a batch, which apply to all of its operations.
type BatchQuery struct {
	levels      consistencyLevels
	fullReceipt bool // list each replica in the receipts
	large       bool // the batch is a single restore, which may exceed the usual size limit
	view        view // of the values that gets return

	at uint64 // the past time that gets read, in nanoseconds since 1970, or 0
}

// ParseBatchQuery parses the parameters of Handlers.Batch.
func ParseBatchQuery(c *call.Call) BatchQuery {
	var query BatchQuery
	query.levels = parseLevels(&c.Query)
	c.ParseTimeout()
	query.fullReceipt = c.Query.OneOf("receipt", "full") != ""
	query.large = c.Query.Bool("large")
	query.view.fields = parseFields(&c.Query)
	query.at = parsePastTime(&c.Query, "at")
	if query.at != 0 && query.levels.sloppy == quorum.Yes {
		c.Query.RecordError(problem.Invalid("fallback replicas do not keep the past: omit sloppy"))
	}
	return query
}

// batch holds the parsed operations of a batch. An operation that is invalid or not permitted
// already has its error, and the coordinator skips it.
type batch struct {
	reads  []quorum.Read
	writes []quorum.Write
	isRead []bool // for each operation in request order: whether it is in reads or in writes

	ignoresReadOnly []bool // parallel to writes

	table *schema.Table // of the bucket; nil unless that is a DynamoDB table
}

// Batch serves POST of a bucket: many reads and writes, each of which has its own result.
func (h *Handlers) Batch(c *call.Call, query BatchQuery) error {
	if err := parseBucketOrHistory(c); err != nil {
		return err
	}
	if err := rejectKeyHeaders(c.Request.Header, `in a batch, each operation has its own condition: send it as "context"`); err != nil {
		return err
	}
	if err := h.openBucketAtAnyLevel(c, query.levels); err != nil {
		return err
	}

	if err := c.ReadBody(batchSizeLimit(c, query.large)); err != nil {
		return err
	}
	elements, err := splitBatch(c.Body)
	if err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	var bookkeeping budget.Grant
	defer bookkeeping.Release()
	if len(elements) > shortBatch {
		bookkeeping = c.Memory.NewSibling()
		if err := bookkeeping.Grow(ctx, bytesPerOperation*int64(len(elements))); err != nil {
			return request.LimitError(err)
		}
	}

	operations, err := h.parseBatch(c, &query, elements)
	if err != nil {
		return err
	}
	if query.large && !operations.isSingleRestore() {
		return problem.Invalid(`large=true is only for a batch with one "restore": omit it`)
	}

	if query.at != 0 {
		if len(operations.writes) > 0 {
			return problem.Invalid(`with at, a batch can only read: send only valid "get" operations`)
		}
		if err := h.config.Coordinator.AwaitPast(ctx, c.BucketID, query.at); err != nil {
			return err
		}
	}

	used := query.levels
	if len(operations.writes) == 0 {
		used = used.forReads()
	} else if len(operations.reads) == 0 {
		used = used.forWrites()
	}
	if err := h.checkUserMayLower(c, used); err != nil {
		return err
	}

	if err := h.config.Coordinator.Batch(ctx, operations.reads, operations.writes, &c.Memory); err != nil {
		return err
	}
	for i := range operations.writes {
		write := &operations.writes[i]
		readOnlyErr := lateWriteError(h.reasonToRefuse(c, operations.ignoresReadOnly[i]))
		write.Err = cmp.Or(write.Err, readOnlyErr)
	}

	bookkeeping.Release() // the client may be slow
	sendBatchResults(c, operations, query.fullReceipt, query.view)
	return nil
}

// splitBatch returns the JSON object of each operation in a request body.
func splitBatch(body []byte) (elements [][]byte, _ error) {
	const usage = `send an array such as [{"get":"a"},{"put":"b","value":1},{"delete":"c"}]`

	if err := checkOperationList(body, usage); err != nil {
		return nil, err
	}
	for element := range api.ArrayElements(body) {
		if len(elements) == api.MaxBatch {
			return nil, problem.Invalid("a batch may have at most %d operations", api.MaxBatch)
		}
		if element[0] != '{' {
			return nil, problem.Invalid("%s is not an operation; %s", problem.QuoteInput(string(element)), usage)
		}
		elements = append(elements, element)
	}
	return elements, nil
}

// parseBatch parses the result of splitBatch. The operations hold copies of their values, so they do not
// refer to c.Body.
func (h *Handlers) parseBatch(c *call.Call, query *BatchQuery, elements [][]byte) (*batch, error) {
	table, err := h.tableOf(c)
	if err != nil {
		return nil, err
	}
	operations := &batch{table: table, isRead: make([]bool, 0, len(elements))}
	firstUse := make(map[string]int, len(elements)) // by key: the index of the first valid operation on it
	for index, element := range elements {
		valid := h.addOperation(c, query, operations, element)
		if !valid {
			continue
		}

		first, isDuplicate := firstUse[c.Key]
		if !isDuplicate {
			firstUse[c.Key] = index
			continue
		}
		bothRead := operations.isRead[first] && operations.isRead[index]
		if !bothRead {
			return nil, problem.Invalid("operations %d and %d of the batch are on the same key, %s, and their order would be undefined: send them in separate requests", first+1, index+1, problem.QuoteInput(c.Key))
		}
	}
	return operations, nil
}

// checkOperationList returns an error, which ends with usage, unless body is a JSON array. Depth and
// encoding are left to the checks of each operation.
func checkOperationList(body []byte, usage string) error {
	if _, rest, ok := jsontext.CutValue(body); !ok || len(rest) > 0 {
		return problem.Invalid("%v; %s", call.CheckJSON(body), usage)
	}
	if bytes.TrimSpace(body)[0] != '[' {
		return problem.Invalid("the body is not a JSON array; %s", usage)
	}
	return nil
}

// addOperation parses one element of the body, sets c.Key to its key, and adds it to the batch. It
// returns false if the operation was added with an error.
func (h *Handlers) addOperation(c *call.Call, query *BatchQuery, operations *batch, element []byte) bool {
	var op api.Operation
	err := h.parseOperation(c, &op, element)
	key := ring.NewKey(c.BucketID, c.Key)
	remaining := cap(operations.isRead) - len(operations.isRead) // including this one
	operations.isRead = append(operations.isRead, op.Get)

	if op.Get {
		read := quorum.Read{
			Key: key,
			Err: err,
			Options: quorum.ReadOptions{
				R:           query.levels.r,
				Sloppy:      query.levels.sloppy,
				At:          query.at,
				FullReceipt: query.fullReceipt,
			},
		}
		if read.Err == nil && op.Context != "" && query.at != 0 {
			read.Err = problem.Invalid(sessionInPast)
		}
		if read.Err == nil && op.Context != "" {
			read.Options.Session, read.Err = decodeContext(c, op.Context)
		}
		operations.reads = append(slices.Grow(operations.reads, remaining), read)
		return read.Err == nil
	}

	write := quorum.Write{
		Key: key,
		Err: err,
		Options: quorum.WriteOptions{
			W:             query.levels.w,
			DW:            query.levels.dw,
			Sloppy:        query.levels.sloppy,
			StartBy:       c.Deadline,
			FullReceipt:   query.fullReceipt,
			ReservedBytes: c.Memory.Held() * int64(len(element)) / int64(len(c.Body)), // its share of the body
		},
	}
	if write.Err == nil {
		write.Err = h.setWriteValueAndContext(c, &op, &write)
	}
	if write.Err == nil {
		write.Err = checkTableWrite(c, operations.table, &write.Value)
	}
	operations.writes = append(slices.Grow(operations.writes, remaining), write)
	operations.ignoresReadOnly = append(operations.ignoresReadOnly, op.IgnoreReadOnly)
	return write.Err == nil
}

// parseOperation decodes an element into op, sets c.Key, and checks that the operation is permitted.
func (h *Handlers) parseOperation(c *call.Call, op *api.Operation, element []byte) error {
	err := op.UnmarshalJSON(element)
	c.Key = string(op.Key)
	if err != nil {
		return problem.Invalid("%v", err)
	}
	if ring.IsHistoryBucket(c.BucketID) {
		err = h.checkEntryOperation(c, op)
	} else {
		err = validateKey(c.Key)
	}
	if err != nil {
		return err
	}

	if op.Get {
		return c.CheckKeyAccess(auth.Read, c.Bucket, c.Key)
	}
	if err := c.CheckKeyAccess(auth.Write, c.Bucket, c.Key); err != nil {
		return err
	}
	return refusedWriteError(h.reasonToRefuse(c, op.IgnoreReadOnly))
}

// setWriteValueAndContext sets the value and the context of a write from its operation.
func (h *Handlers) setWriteValueAndContext(c *call.Call, op *api.Operation, write *quorum.Write) error {
	value, err := h.operationValue(c, op)
	if err != nil {
		return err
	}
	write.Value = value
	if op.Context == "" {
		return nil
	}
	return setWriteContext(c, &write.Options, op.Context)
}

// operationValue validates and returns what a put, patch, delete or restore writes.
func (h *Handlers) operationValue(c *call.Call, op *api.Operation) (request.Value, error) {
	if op.Restore != nil {
		return h.restoreValue(c, op)
	}
	if op.Delete && (op.IfUnchanged || op.IgnoreReadOnly) { // it restores the absence of a value
		return h.withRestoreOptions(c, op, request.Value{Delete: true, Restore: &request.Restore{}})
	}
	if op.Delete {
		return request.Value{Delete: true}, nil
	}

	contentType, err := operationContentType(op)
	if err != nil {
		return request.Value{}, err
	}
	if size := int64(len(op.Value.Data)); size > h.config.MaxValue {
		return request.Value{}, call.TooLargeError(size, h.config.MaxValue)
	}
	value := request.Value{Patch: op.Patch, ContentType: contentType, Bytes: op.Value.Data}
	if op.TTL != "" {
		value.TTL, err = parseTTL(op.TTL)
	}
	return value, err
}

// operationContentType validates the bytes of a put or patch as PUT and PATCH do, and returns their
// content type.
func operationContentType(op *api.Operation) (string, error) {
	if op.Patch {
		return vclock.TypeJSON, checkPatch(op.Value.Data)
	}
	return embeddedValueType(&op.Value)
}

// sendBatchResults sends the results in request order, and adds the operations to the audit log.
func sendBatchResults(c *call.Call, operations *batch, fullReceipt bool, view view) {
	size := len(operations.isRead) * typicalEntryBytes
	for i := range operations.reads {
		size += int(totalValueBytes(operations.reads[i].Result.Object))
	}
	c.ExpectResponse(size)

	out := &c.Response
	out.BeginJSON(http.StatusOK)
	out.Buf = append(out.Buf[:0], `{"results":[`...)

	reads := operations.reads
	writes := operations.writes
	for i, isRead := range operations.isRead {
		if i > 0 {
			out.Buf = append(out.Buf, ',')
		}
		if isRead {
			encodeBatchReadResult(c, &reads[0], fullReceipt, view)
			c.Hooks.AuditBatchOperation(reads[0].Key.Name, false, reads[0].Err)
			reads = reads[1:]
		} else {
			encodeBatchWriteResult(c, &writes[0], fullReceipt)
			c.Hooks.AuditBatchOperation(writes[0].Key.Name, true, writes[0].Err)
			writes = writes[1:]
		}
		out.FlushIfLarge()
	}

	out.Buf = append(out.Buf, "]}\n"...)
	out.Finish()
}

// encodeBatchReadResult adds the result of a read to the response. It is the body of a GET, without
// bucket and key.
func encodeBatchReadResult(c *call.Call, read *quorum.Read, fullReceipt bool, view view) {
	c.Key = read.Key.Name
	err := read.Err
	if err == nil && read.Result.Object.CountValues() == 0 {
		err = keyNotFound(c, &read.Result, read.Options.At, fullReceipt)
	}
	if err != nil {
		p := operationProblem(c, err)
		p.Outcome = "" // these two describe writes
		if p.Quorum != nil {
			p.Quorum.Durable = nil
		}
		c.Response.Buf = appendProblem(c.Response.Buf, p)
		return
	}

	out := &c.Response
	out.Buf = append(out.Buf, `{"status":200,"context":"`...)
	out.Buf = view.appendContext(out.Buf, c, c.Key, read.Result.Object)
	out.Buf = append(out.Buf, '"')
	if newest := &read.Result.Object.Siblings[0]; newest.Tombstone {
		out.Buf = appendModified(out.Buf, newest.Time)
	}
	writeValuesField(out, read.Result.Object, view)
	out.Buf = append(out.Buf, `,"receipt":`...)
	out.Buf = appendReadReceipt(out.Buf, &read.Result.Receipt, fullReceipt)
	out.Buf = append(out.Buf, '}')
}

// encodeBatchWriteResult adds the result of a write to the response.
func encodeBatchWriteResult(c *call.Call, write *quorum.Write, fullReceipt bool) {
	c.Key = write.Key.Name
	out := &c.Response
	if write.Err != nil {
		out.Buf = appendProblem(out.Buf, operationProblem(c, write.Err))
		return
	}

	out.Buf = append(out.Buf, `{"status":200,"context":"`...)
	tokenStart := len(out.Buf)
	out.Buf = c.Tokens.AppendEncoded(out.Buf, c.BucketID, c.Key, write.Result.Context)
	token := out.Buf[tokenStart:]
	out.Buf = append(out.Buf, '"')
	out.Buf = appendWrittenVersion(out.Buf, token, &write.Result)
	out.Buf = appendExpiry(out.Buf, write.Result.Expiry)
	if write.Value.Restore != nil {
		out.Buf = appendModified(out.Buf, write.Result.Context.Time)
	}
	out.Buf = append(out.Buf, `,"receipt":`...)
	out.Buf = appendWriteReceipt(out.Buf, &write.Result.Receipt, fullReceipt)
	out.Buf = append(out.Buf, '}')
}

// operationProblem converts the error of one operation to a problem, and logs an internal error.
func operationProblem(c *call.Call, err error) *api.Problem {
	p := c.ProblemFor(err)
	if p.Code == api.CodeInternal {
		c.Logger().Error("operation failed", "error", err)
	}
	return p
}

func appendModified(dst []byte, timestamp uint64) []byte {
	return append(appendTimestamp(append(dst, `,"modified":"`...), timestamp), '"')
}

func appendProblem(dst []byte, p *api.Problem) []byte {
	encoded, _ := json.Marshal(p) // cannot fail
	return append(dst, encoded...)
}
