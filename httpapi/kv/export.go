package kv

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum/request"
)

// exportWrite is how many bytes an export hands to the network at a time.
const exportWrite = 256 << 10

// ExportQuery holds the parameters of an export, apart from Call.Prefix.
type ExportQuery struct {
	level    request.Level
	siblings string
	salvage  bool
	where    string
	fields   string
	at       time.Time // zero means the present
}

// ParseExportQuery parses the parameters of Handlers.Export. It sets c.Prefix, on which authorization
// depends.
func ParseExportQuery(c *call.Call) ExportQuery {
	c.RefusePretty("a stream of lines")
	c.Prefix = keyPartParam(&c.Query, "prefix")
	query := ExportQuery{
		level:    parseReadLevel(&c.Query),
		siblings: c.Query.OneOf("siblings", bulk.AllSiblings, bulk.NewestSibling, bulk.FailOnSiblings),
		salvage:  c.Query.Bool("salvage"),
	}
	if at := parsePastTime(&c.Query, "at"); at != 0 {
		query.at = timestampToTime(at)
	}
	if parseWhere(&c.Query) != nil {
		query.where = c.Query.String("where")
	}
	if parseFields(&c.Query) != nil {
		query.fields = c.Query.String("fields")
	}
	if query.salvage && query.level != request.Unset {
		c.Query.RecordError(problem.Invalid("salvage=true reads without a quorum: omit r and consistency"))
	}
	return query
}

// Export serves GET /v1/export/{bucket}: one line for each key. It has no timeout. If it fails after the
// first line, it aborts the connection, so that the client cannot take the response for complete.
func (h *Handlers) Export(c *call.Call, query ExportQuery) error {
	if err := h.prepareExport(c, query); err != nil {
		return err
	}
	user := c.QuotaAccount().User()
	if err := h.transfers.TryAcquire(user, 1); err != nil {
		return request.LimitError(err)
	}
	defer h.transfers.Release(user, 1)
	ctx, engine, cancel := h.beginTransfer(c)
	defer cancel()
	out := c.NewLineStream(ctx)
	defer out.Close()

	lines := bulk.NewExportStream(out, exportWrite)
	err := exportKeys(ctx, c, engine, query, lines)
	if err == nil {
		err = lines.End(nil)
	}
	if err == nil {
		out.Begin() // there may have been no keys
		return nil
	}
	if c.Response.IsBroken() || c.ClientDisconnected() {
		panic(http.ErrAbortHandler)
	}
	failure := transferProblem(ctx, c, err)
	if !c.Response.HasStarted() {
		return failure
	}
	c.LogDetails.Code = failure.Code
	cause := string(failure.Code)
	if failure.Status >= http.StatusInternalServerError {
		cause = failure.Detail // other details name the key that the export could not represent
	}
	c.Logger().Warn("export failed", "error", cause)
	_ = lines.End(bulk.ErrorLine(failure.Detail)) // the abort reports the failure in any case
	panic(http.ErrAbortHandler)
}

// prepareExport validates an export, and opens its bucket.
func (h *Handlers) prepareExport(c *call.Call, query ExportQuery) error {
	if err := parseBucket(c, call.ExportPrefix); err != nil {
		return err
	}
	if err := rejectKeyHeaders(c.Request.Header, call.SingleKeyOnly); err != nil {
		return err
	}
	if !c.Request.ProtoAtLeast(1, 1) {
		return problem.Invalid(`with HTTP/1.0, a truncated export would look complete: use HTTP/1.1; in nginx, set "proxy_http_version 1.1"`)
	}
	if query.salvage {
		return h.openBucketToSalvage(c, consistencyLevels{})
	}
	return h.openBucket(c, consistencyLevels{r: query.level})
}

// exportKeys writes the lines, and returns an error unless they are complete.
func exportKeys(ctx context.Context, c *call.Call, engine bulk.Engine, query ExportQuery, out io.Writer) error {
	if c.Request.Method == http.MethodHead {
		return checkBucketExists(ctx, engine.Client, c.Bucket)
	}
	export := engine.NewExport(bulk.ExportOptions{
		Bucket:   c.Bucket,
		Prefix:   c.Prefix,
		Where:    query.where,
		Fields:   query.fields,
		Siblings: query.siblings,
		Level:    query.level.String(),
		Salvage:  query.salvage,
		At:       query.at,
	})
	if err := export.Run(ctx, out); err != nil {
		return err
	}
	if err := export.CheckComplete(); err != nil {
		return err
	}
	if export.Progress().Keys > 0 {
		return nil
	}
	return checkBucketExists(ctx, engine.Client, c.Bucket)
}

// checkBucketExists returns an error if no node knows a bucket. A misspelled name must not result in a
// successful, empty export.
func checkBucketExists(ctx context.Context, local *client.Client, bucket string) error {
	listing, err := admin.Buckets(ctx, local)
	if err != nil {
		return err
	}
	if _, isListed := listing.All()[bucket]; isListed || listing.Partial {
		return nil
	}
	return problem.Reject(api.CodeBucketNotFound, "bucket %s has neither keys nor settings: GET /v1/buckets lists the buckets", bucket)
}
