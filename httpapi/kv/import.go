package kv

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/quorum/request"
)

const (
	// importParallelism is how many batches of one import are written at the same time.
	importParallelism = 4

	// importRetryTime is how long an import retries a batch without progress. It outlasts the failover of a
	// node. If all writes time out, the first and the last attempt add up to 20 s each. That is still less
	// than the 75 s after which the supplied proxies give up on a node that neither reads nor responds.
	importRetryTime = 30 * time.Second
)

// ImportQuery holds the parameters of an import.
type ImportQuery struct {
	keyField string
	levels   consistencyLevels
	sloppy   *bool // nil means the bucket's setting
}

// ParseImportQuery parses the parameters of Handlers.Import.
func ParseImportQuery(c *call.Call) ImportQuery {
	params := &c.Query
	query := ImportQuery{keyField: params.String("key_field")}
	query.levels.w = cmp.Or(levelParam(params, "w"), parseConsistency(params))
	query.levels.dw = levelParam(params, "dw")
	if sloppy, present := params.LookupBool("sloppy"); present {
		query.sloppy = &sloppy
		query.levels.sloppy = parseSloppy(params)
	}
	return query
}

// Import serves POST /v1/import/{bucket}: it writes the lines of the body while they arrive. It has no
// timeout. It responds only at the end, so that the status can say whether every line was stored.
func (h *Handlers) Import(c *call.Call, query ImportQuery) error {
	if err := parseBucket(c, call.ImportPrefix); err != nil {
		return err
	}
	if err := h.checkWritable(c.Bucket); err != nil {
		return err
	}
	if err := h.openBucket(c, query.levels); err != nil {
		return err
	}
	user := c.QuotaAccount().User()
	if err := h.transfers.TryAcquire(user, 1); err != nil {
		return request.LimitError(err)
	}
	defer h.transfers.Release(user, 1)

	result, err := h.importBody(c, query)
	if err != nil {
		return err
	}
	return c.Response.SendJSON(http.StatusOK, result)
}

// importBody runs the import. It returns an error if a line fails, or if it stops before the end of the body.
func (h *Handlers) importBody(c *call.Call, query ImportQuery) (*api.ImportResult, error) {
	ctx, engine, cancel := h.beginTransfer(c, h.importMemory)
	defer cancel()
	body, err := c.NewBodyStream(ctx, "gzip", "zstd")
	if err != nil {
		return nil, err
	}
	defer body.Close()

	job, err := engine.NewImport(body, bulk.ImportOptions{
		Bucket:   c.Bucket,
		KeyField: query.keyField,
		Write:    client.Options{W: query.levels.w.String(), DW: query.levels.dw.String(), Sloppy: query.sloppy},
		MaxValue: int(h.config.MaxValue),
		Parallel: importParallelism,
		RetryFor: importRetryTime,
	})
	if err != nil {
		return nil, transferProblem(ctx, c, cmp.Or(body.Err(), err))
	}
	if job.IsCompressed() {
		body.ReadAhead() // a few kilobytes can be minutes of work
	}
	err = job.Run(ctx)
	progress := job.Progress()
	result := &progress.ImportResult

	var failure *api.Problem
	switch {
	case err != nil:
		failure = transferProblem(ctx, c, cmp.Or(body.Err(), err))
	case result.Failed > 0:
		failure = failedLinesProblem(c, result)
	default:
		return result, nil
	}
	failure.Import = result
	failure.Outcome = api.NotApplied
	if progress.MayHaveWritten {
		failure.Outcome = api.Unknown // an import is not atomic
	}
	if err != nil && progress.Offset > 0 {
		failure.Detail += fmt.Sprintf("; the import has stopped with %s imported: send the body again, or its lines from line %d on", humanize.Plural(result.Imported, "line"), result.Lines+1)
	}
	return nil, failure
}

// failedLinesProblem describes an import that has run to its end, but could not store some lines.
func failedLinesProblem(c *call.Call, result *api.ImportResult) *api.Problem {
	first := result.Failures[0]
	failure := &api.Problem{
		Code:   api.CodeInvalidArgument,
		Detail: fmt.Sprintf("line %d: %s; %s failed, and %s imported", first.Line, first.Error, humanize.Plural(result.Failed, "line"), humanize.Count(result.Imported)),
	}
	if result.Lines == 1 && c.Request.Header.Get("Content-Type") == "application/x-www-form-urlencoded" {
		failure.Detail += "; note that curl -d removes the line breaks from a file: use -X POST -T FILE"
	}
	return failure
}
