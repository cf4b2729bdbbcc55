package kv

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

// ListQuery holds the parameters of a listing or an index search.
type ListQuery struct {
	options quorum.ListOptions
	sloppy  quorum.BoolOverride // only "false" is supported
	view    view

	count    bool // respond with the number of keys instead of the keys
	hasLimit bool // the client has given a limit, which makes a count stop after one page
}

// ParseListQuery parses the parameters of Handlers.List. It sets c.Prefix, on which authorization depends.
func ParseListQuery(c *call.Call) ListQuery {
	params := &c.Query
	var query ListQuery
	options := &query.options

	options.R = parseReadLevel(params)
	query.sloppy = parseSloppy(params)
	c.ParseTimeout()
	options.Prefix = keyPartParam(params, "prefix")
	options.By = fields.Unquote(params.String("by"))
	options.Is = params.Strings("is")
	for _, value := range options.Is {
		params.RecordError(checkKeyPartLength("is", value))
	}
	options.From = keyPartParam(params, "from")
	options.To = keyPartParam(params, "to")
	options.Reverse = params.Bool("reverse")
	params.RecordError(checkBounds(options))
	options.Limit = params.PageLimit()
	options.Cursor = params.String("cursor")
	options.Values = params.Bool("values")
	options.Salvage = params.Bool("salvage")
	options.At = parsePastTime(params, "at")
	options.ChangedSince = parsePastTime(params, "changed_since")
	options.ChangedUntil = parsePastTime(params, "changed_until")
	if options.ChangedUntil != 0 && (options.ChangedSince == 0 || options.ChangedUntil < options.ChangedSince) {
		params.RecordError(problem.Invalid("changed_until needs a changed_since that is not later"))
	}
	parseSectors(params, options)
	options.Where = parseWhere(params)
	query.view = parseView(params)
	if query.view != wholeValues && !options.Values {
		params.RecordError(problem.Invalid("preview and fields shorten values, but this listing has none: add values=true"))
	}
	if options.BySector && (options.Where != nil || query.view.fields != nil) {
		params.RecordError(problem.Invalid("sectors and subsectors describe all keys and their whole values: omit where and fields"))
	}
	query.count = params.Bool("count")
	query.hasLimit = params.Has("limit")
	if query.count && (options.Values || options.Salvage || options.BySector) {
		params.RecordError(problem.Invalid("count=true returns only a number: omit values, salvage, sectors and subsectors"))
	}

	c.Prefix = options.Prefix
	return query
}

// checkBounds rejects two conventions of Redis that would silently find nothing here: infinite bounds,
// and naming the upper bound first in a descending range.
func checkBounds(options *quorum.ListOptions) error {
	compare := strings.Compare
	if options.By != "" {
		compare = fields.CompareBounds
		if infinity.MatchString(options.From) || infinity.MatchString(options.To) {
			return problem.Invalid("-inf and +inf are not numbers: for a range without a lower or upper bound, omit from or to")
		}
	}
	if options.Reverse && options.To != "" && compare(options.From, options.To) > 0 {
		return problem.Invalid("from=%s sorts after to=%s: from is the lower bound even with reverse=true, so swap them; if you compare strings of digits, give both bounds the same length", problem.QuoteInput(options.From), problem.QuoteInput(options.To))
	}
	return nil
}

// infinity matches a signed infinity; without a sign, it is an ordinary word. An unescaped plus sign
// arrives as a space.
var infinity = regexp.MustCompile(`(?i)^[-+ ]inf(inity)?$`)

// List serves GET of a bucket: one page of its keys, optionally with their values, or their number.
func (h *Handlers) List(c *call.Call, query ListQuery) error {
	if err := parseBucketOrHistory(c); err != nil {
		return err
	}
	if err := checkEntryListing(c, &query.options); err != nil {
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
	options.Confined = options.By != "" && !c.User.IsAllowed(auth.Read, c.Bucket, "")
	if query.count {
		return h.count(ctx, c, options, query.hasLimit)
	}
	page, err := h.config.Coordinator.List(ctx, c.BucketID, options)
	if err != nil {
		return err
	}
	if err := c.Reserve(int64(page.Size)); err != nil {
		return err
	}
	sendPage(c, &page, &options, query.view)
	return nil
}

// maxCountedKeys is the number of keys after which a count returns a cursor, which bounds its memory and work.
const maxCountedKeys = 100_000

// count responds with the number of keys on consecutive pages, and the cursor of the last one. It begins
// no page after half of the timeout, or after maxCountedKeys.
func (h *Handlers) count(ctx context.Context, c *call.Call, options quorum.ListOptions, onlyOnePage bool) error {
	if !onlyOnePage {
		options.Limit = api.MaxPageKeys
	}
	deadline, _ := ctx.Deadline()
	reserve := time.Until(deadline) / 2
	page, err := h.config.Coordinator.List(ctx, c.BucketID, options)
	if err != nil {
		return err
	}

	// In an index, a key whose value changes can be on several pages, as a rising score often is.
	seen := map[uint64]bool{}
	seed := maphash.MakeSeed()
	for {
		for _, key := range page.Keys {
			seen[maphash.String(seed, key)] = true
		}
		mayContinue := !onlyOnePage && max(len(seen), page.Examined) < maxCountedKeys && time.Until(deadline) > reserve
		if page.Cursor == "" || !mayContinue {
			break
		}
		options.Cursor = page.Cursor
		next, err := h.config.Coordinator.List(ctx, c.BucketID, options)
		if err != nil {
			break // return the progress so far; if the error persists, the next request reports it
		}
		if page.Receipt != nil && next.Receipt != nil {
			quorum.CombineReceipts(next.Receipt, page.Receipt)
		}
		next.Examined += page.Examined
		page = next
	}

	out := &c.Response
	out.BeginJSON(http.StatusOK)
	out.Buf = fmt.Appendf(out.Buf[:0], `{"count":%d`, len(seen))
	finishPage(c, &page, &options)
	return nil
}

// sendPage sends a page of a listing. A large page with values is streamed, without a Content-Length.
func sendPage(c *call.Call, page *quorum.ListPage, options *quorum.ListOptions, view view) {
	if options.Values && view == wholeValues {
		c.ExpectResponse(page.Size + len(page.Keys)*typicalEntryBytes)
	}
	out := &c.Response
	out.BeginJSON(http.StatusOK)
	out.Buf = append(out.Buf[:0], `{"keys":[`...)
	for i, key := range page.Keys {
		if i > 0 {
			out.Buf = append(out.Buf, ',')
		}
		if !options.Values {
			out.Buf = api.AppendKey(out.Buf, key)
			continue
		}
		encodeListEntry(c, key, page.Objects[i], view)
		out.FlushIfLarge()
	}
	out.Buf = append(out.Buf, ']')
	finishPage(c, page, options)
}

// finishPage sends the fields that follow the keys or their count.
func finishPage(c *call.Call, page *quorum.ListPage, options *quorum.ListOptions) {
	out := &c.Response
	if options.Where != nil {
		out.Buf = appendInt(out.Buf, `,"examined":`, page.Examined)
	}
	if page.Cursor != "" {
		out.Buf = append(out.Buf, `,"cursor":`...)
		out.Buf = appendString(out.Buf, page.Cursor)
	}
	out.Buf = appendInts(out.Buf, `,"missing_partitions":`, page.MissingPartitions)
	out.Buf = appendInts(out.Buf, `,"sectors":`, page.Sectors)
	if len(page.Subsectors) > 0 {
		subsectors, _ := page.Subsectors.MarshalJSON() // cannot fail for bytes
		out.Buf = append(out.Buf, `,"subsectors":`...)
		out.Buf = append(out.Buf, subsectors...)
	}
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
func encodeListEntry(c *call.Call, key string, object vclock.Object, view view) {
	out := &c.Response
	out.Buf = append(out.Buf, `{"key":`...)
	out.Buf = api.AppendKey(out.Buf, key)
	out.Buf = append(out.Buf, `,"context":"`...)
	out.Buf = view.appendContext(out.Buf, c, key, object)
	out.Buf = append(out.Buf, '"')
	writeValuesField(out, object, view)
	out.Buf = append(out.Buf, '}')
}
