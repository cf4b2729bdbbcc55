package kv

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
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

	// The limits of a form, whose file names stay in memory.
	maxImportFiles    = 10_000
	maxImportFileName = 255 // characters
)

// ImportQuery holds the parameters of an import.
type ImportQuery struct {
	options bulk.ImportOptions
	format  input.Format // "" means that each file's name or type chooses
	levels  consistencyLevels
	sloppy  *bool // nil means the bucket's setting
}

// ParseImportQuery parses the parameters of Handlers.Import.
func ParseImportQuery(c *call.Call) ImportQuery {
	params := &c.Query
	query := ImportQuery{options: bulk.ImportOptions{
		KeyFields:    params.Strings("key_field"),
		NumberFields: params.Strings("number_field"),
		JSONFields:   params.Strings("json_field"),
		Duplicates:   bulk.Duplicates(params.OneOf("duplicates", string(bulk.KeepFirst), string(bulk.KeepLast))),
		DryRun:       params.Bool("dry_run"),
	}}
	if name := params.String("format"); name != "" {
		var err error
		query.format, err = input.ParseFormat(name)
		if err != nil {
			params.RecordError(problem.Invalid("%v", err))
		}
	}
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
	if err := CheckWritable(h.config.Node); err != nil {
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
	ctx, engine, cancel := h.beginTransfer(c)
	defer cancel()
	contentType := c.Request.Header.Get("Content-Type")
	mediaType, mediaParams, _ := mime.ParseMediaType(contentType) // an invalid type names no format
	isForm := mediaType == "multipart/form-data"
	body, err := c.NewBodyStream(ctx, "gzip", "zstd")
	if err != nil {
		return nil, err
	}
	defer body.Close()
	if isForm && c.Request.Header.Get("Content-Encoding") != "" {
		return nil, problem.Reject(problem.UnsupportedEncoding, "a form cannot have a Content-Encoding: compress each of its files instead")
	}

	buffered := bufio.NewReader(body)
	if isForm || input.IsCompressed(buffered) {
		body.ReadAhead() // a few kilobytes can be minutes of work
	}
	format := cmp.Or(query.format, input.ChooseFormat("", contentType))
	sources := bulk.OneSource(bulk.Source{Reader: buffered, Format: format})
	if isForm {
		sources = formSources(buffered, mediaParams["boundary"], query.format)
	}

	options := query.options
	options.Bucket = c.Bucket
	options.Write = client.Options{W: query.levels.w.String(), DW: query.levels.dw.String(), Sloppy: query.sloppy}
	options.MaxValue = int(h.config.MaxValue)
	options.IsAdmin = c.IsAdmin()
	options.TempDir = h.config.TempDir
	options.Parallel = importParallelism
	options.RetryFor = importRetryTime
	job := engine.NewImport(sources, options)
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
	if err != nil && progress.MayHaveWritten {
		failure.Detail += fmt.Sprintf("; the import has stopped with %s imported: send the body again", humanize.Plural(result.Imported, "line"))
		if !isForm && format == input.JSONLines {
			failure.Detail += fmt.Sprintf(", or its lines from line %d on", result.Lines+1)
		}
	}
	return nil, failure
}

// formSources returns the files of a form. format, unless empty, applies to all of them.
func formSources(body io.Reader, boundary string, format input.Format) bulk.Sources {
	// The parser takes io.EOF in the headers of a file for the end of the form, so it never gets one. It then
	// needs a line break after the last boundary.
	form := multipart.NewReader(io.MultiReader(body, strings.NewReader("\r\n"), unexpectedEnd{}), boundary)
	files := 0
	return func() (bulk.Source, error) {
		part, err := form.NextPart()
		if err == io.EOF {
			return bulk.Source{}, err
		}
		if err != nil {
			return bulk.Source{}, fmt.Errorf("read the form: %w", err)
		}
		files++
		if files > maxImportFiles {
			return bulk.Source{}, fmt.Errorf("a form may have at most %d files: send the others in another request", maxImportFiles)
		}
		contentType := part.Header.Get("Content-Type")
		if part.FileName() == "" && contentType == "" {
			return bulk.Source{}, fmt.Errorf("the form's field %s is not a file: send files as with curl -F file=@FILE, and options in the query", problem.QuoteInput(part.FormName()))
		}
		return bulk.Source{
			Reader: part,
			Name:   fmt.Sprintf("%.*s", maxImportFileName, cmp.Or(part.FileName(), fmt.Sprintf("part %d", files))),
			Format: cmp.Or(format, input.ChooseFormat(part.FileName(), contentType)),
		}, nil
	}
}

type unexpectedEnd struct{}

func (unexpectedEnd) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// failedLinesProblem describes an import that has run to its end, but could not store some lines.
func failedLinesProblem(c *call.Call, result *api.ImportResult) *api.Problem {
	first := result.Failures[0]
	first.Key = "" // programs expect a colon after the number of the line
	imported := "imported"
	if result.DryRun {
		imported = "would be imported"
	}
	failure := &api.Problem{
		Code:   api.CodeInvalidArgument,
		Detail: fmt.Sprintf("%s; %s failed, and %s %s", bulk.DescribeFailure(first), humanize.Plural(result.Failed, "line"), humanize.Count(result.Imported), imported),
	}
	if result.Lines == 1 && c.Request.Header.Get("Content-Type") == "application/x-www-form-urlencoded" {
		failure.Detail += "; note that curl -d removes the line breaks from a file: use -X POST -T FILE"
	}
	return failure
}
