package kv

import (
	"encoding/json"
	"net/http"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// ListQuery holds the parameters of a listing or an index search.
type ListQuery struct {
	options quorum.ListOptions
	sloppy  quorum.BoolOverride // only "false" is supported
	preview previewSize
}

// ParseListQuery parses the parameters of Handlers.List. It sets c.Prefix and c.IsSearch, on which
// authorization depends.
func ParseListQuery(c *call.Call) ListQuery {
	params := &c.Query
	var query ListQuery
	options := &query.options

	options.R = parseReadLevel(params)
	query.sloppy = parseSloppy(params)
	c.ParseTimeout()
	options.Prefix = keyPartParam(params, "prefix")
	options.By = params.String("by")
	options.Is = params.Strings("is")
	for _, value := range options.Is {
		params.RecordError(checkKeyPartLength("is", value))
	}
	options.From = keyPartParam(params, "from")
	options.To = keyPartParam(params, "to")
	options.Reverse = params.Bool("reverse")
	options.Limit = params.PageLimit()
	options.Cursor = params.String("cursor")
	options.Values = params.Bool("values")
	options.Salvage = params.Bool("salvage")
	options.Sectors, options.BySector = parseSectors(params)
	query.preview = parsePreview(params)
	if query.preview != noPreview && !options.Values {
		params.RecordError(problem.Invalid("preview shortens values, but this listing has none: add values=true"))
	}

	c.Prefix = options.Prefix
	c.IsSearch = options.By != ""
	return query
}

// List serves GET of a bucket: one page of its keys, optionally with their values.
func (h *Handlers) List(c *call.Call, query ListQuery) error {
	if err := parseBucket(c, call.KVPrefix); err != nil {
		return err
	}
	if query.sloppy == quorum.Yes {
		return problem.Invalid("sloppy=true: listings never read from fallback replicas; omit the parameter")
	}
	options := query.options
	open := h.openBucket
	if options.Salvage {
		open = h.openBucketToSalvage
	}
	if err := open(c, consistencyLevels{r: options.R}); err != nil {
		return err
	}

	ctx, cancel := c.Context()
	defer cancel()
	options.Memory = &c.Memory
	page, err := h.config.Coordinator.List(ctx, c.BucketID, options)
	if err != nil {
		return err
	}
	if !c.Memory.TryGrow(int64(page.Size)) {
		return request.MemoryError()
	}
	sendPage(c, &page, options.Values, query.preview)
	return nil
}

// sendPage sends a page of a listing. A large page with values is streamed, without a Content-Length.
func sendPage(c *call.Call, page *quorum.ListPage, withValues bool, preview previewSize) {
	out := &c.Response
	out.BeginJSON(http.StatusOK)
	out.Buf = append(out.Buf[:0], `{"keys":[`...)
	for i, key := range page.Keys {
		if i > 0 {
			out.Buf = append(out.Buf, ',')
		}
		if !withValues {
			out.Buf = api.AppendKey(out.Buf, key)
			continue
		}
		encodeListEntry(c, key, page.Objects[i], preview)
		out.FlushIfLarge()
	}
	out.Buf = append(out.Buf, ']')

	if page.Cursor != "" {
		out.Buf = append(out.Buf, `,"cursor":`...)
		out.Buf = appendString(out.Buf, page.Cursor)
	}
	out.Buf = appendInts(out.Buf, `,"missing_partitions":`, page.MissingPartitions)
	out.Buf = appendInts(out.Buf, `,"sectors":`, page.Sectors)
	out.Buf = appendInts(out.Buf, `,"expiring_sectors":`, page.ExpiringSectors)
	if page.Receipt != nil {
		out.Buf = append(out.Buf, `,"receipt":`...)
		out.Buf = appendReadReceipt(out.Buf, page.Receipt, false)
	}
	out.Buf = append(out.Buf, "}\n"...)
	out.Finish()
}

// appendInts appends a literal prefix and an array of numbers, unless there are none.
func appendInts(dst []byte, prefix string, numbers []int) []byte {
	if len(numbers) == 0 {
		return dst
	}
	array, _ := json.Marshal(numbers) // cannot fail for integers
	dst = append(dst, prefix...)
	return append(dst, array...)
}

// encodeListEntry adds a JSON object with a key, its context and its values to the response.
func encodeListEntry(c *call.Call, key string, object vclock.Object, preview previewSize) {
	out := &c.Response
	out.Buf = append(out.Buf, `{"key":`...)
	out.Buf = api.AppendKey(out.Buf, key)
	out.Buf = append(out.Buf, `,"context":"`...)
	out.Buf = c.Tokens.AppendEncoded(out.Buf, c.BucketID, key, object.Context())
	out.Buf = append(out.Buf, '"')
	writeValuesField(out, object, preview)
	out.Buf = append(out.Buf, '}')
}
