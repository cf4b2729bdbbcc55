package kv

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
)

// historyQuery holds the parameters of a read with history=true.
type historyQuery struct {
	limit int    // 0 if the history was not requested
	upTo  uint64 // from the cursor; 0 on the first page
}

// parsePastTime returns a parameter as nanoseconds since 1970, or 0 if it is absent. A time that cannot be represented
// becomes the nearest that can, and so is outside every history.
func parsePastTime(params *call.Query, name string) uint64 {
	at := params.Time(name)
	if !params.Has(name) {
		return 0
	}
	return min(max(1, timeToTimestamp(at)), request.MaxTimestamp)
}

// parsePastOfKey parses "at" and "history", after the other parameters of a read.
func parsePastOfKey(params *call.Query, query *KeyQuery) {
	query.at = parsePastTime(params, "at")
	if params.Bool("history") {
		query.history.limit = params.PageLimit()
		query.history.upTo = parseHistoryCursor(params)
		if query.at != 0 || query.raw {
			params.RecordError(problem.Invalid("history=true lists all versions as JSON: omit at and raw, or omit history to read one version"))
		}
	}
	if query.readsPast() && (query.wait > 0 || query.levels.sloppy == quorum.Yes) {
		params.RecordError(problem.Invalid("the past does not change, and fallback replicas do not keep it: omit wait and sloppy"))
	}
}

// readsPast reports whether a read has "at" or "history".
func (q *KeyQuery) readsPast() bool { return q.at != 0 || q.history.limit != 0 }

func parseHistoryCursor(params *call.Query) uint64 {
	text := params.String("cursor")
	upTo, err := strconv.ParseUint(cmp.Or(text, "0"), 36, 63)
	if err != nil || text != "" && upTo == 0 {
		params.RecordError(problem.Invalid("the cursor is invalid: restart without a cursor"))
	}
	return upTo
}

// sessionInPast refuses the context of a session, which asks for a result that is at least as new.
const sessionInPast = "a read of the past cannot be as new as a context: omit the context"

// getHistory serves GET of a key with history=true.
func (h *Handlers) getHistory(c *call.Call, query *KeyQuery, options quorum.ReadOptions) error {
	ctx, cancel := c.Context()
	defer cancel()
	page, err := h.config.Coordinator.History(ctx, ring.NewKey(c.BucketID, c.Key), query.history.upTo, query.history.limit, options)
	if err != nil {
		return err
	}

	out := &c.Response
	out.BeginJSON(http.StatusOK)
	out.Buf = fmt.Appendf(out.Buf[:0], `{"bucket":"%s","key":%s,"since":"%s","versions":[`, c.Bucket, api.AppendKey(nil, c.Key), appendTimestamp(nil, page.Since))
	for i, state := range page.States {
		if i > 0 {
			out.Buf = append(out.Buf, ',')
		}
		out.Buf = fmt.Appendf(out.Buf, `{"modified":"%s"`, appendTimestamp(nil, state.Time))
		if state.IsDelete {
			out.Buf = append(out.Buf, `,"deleted":true`...)
		} else if state.Object.Siblings[0].Tombstone {
			out.Buf = append(out.Buf, `,"expired":true`...)
			if state.Expiry != 0 {
				out.Buf = fmt.Appendf(out.Buf, `,"expired_at":"%s"`, appendTimestamp(nil, state.Expiry))
			}
		}
		writeValuesField(out, state.Object, query.view)
		out.Buf = append(out.Buf, '}')
		out.FlushIfLarge()
	}
	out.Buf = append(out.Buf, ']')
	if page.Next != 0 {
		out.Buf = fmt.Appendf(out.Buf, `,"cursor":"%s"`, strconv.FormatUint(page.Next, 36))
	}
	out.Buf = append(out.Buf, "}\n"...)
	out.Finish()
	return nil
}

// erase serves DELETE of a key with erase=true: it deletes the key, and then all its history. That is beyond the write
// grant, so that a faulty application cannot destroy the way back.
func (h *Handlers) erase(c *call.Call, query *KeyQuery, options quorum.WriteOptions) error {
	if err := c.CheckManageAccess(c.Bucket); err != nil {
		return err
	}
	isBlind := options.Context == nil && !options.EmptyContext && !options.MustExist
	if !isBlind || query.levels != (consistencyLevels{}) {
		return problem.Invalid("erase=true removes all versions from all replicas: omit the context, conditions and consistency levels")
	}
	if h.config.Buckets.Histories()[c.BucketID].Restoring != 0 { // it could bring the values back after the erasure has expired
		return problem.Reject(api.CodeConflict, "nothing was erased, because the history of bucket %s is being restored: repeat this once the restore has finished; if that was abandoned, raise keep_history to end it", c.Bucket)
	}
	_, settings := h.config.Buckets.Resolve(c.Bucket)
	options.W = prefixDeleteOptions(settings).W
	options.Sloppy = quorum.No

	ctx, cancel := c.Context()
	defer cancel()
	value := request.Value{Delete: true}
	result, err := h.config.Coordinator.Put(ctx, ring.NewKey(c.BucketID, c.Key), value, options)
	if err != nil {
		return err
	}
	if history, isKept := h.config.Buckets.Histories()[c.BucketID]; isKept {
		erasure := request.Value{Expiry: past.ErasureExpiry(result.Context.Time)}
		_, err = h.config.Coordinator.Put(ctx, ring.NewKey(history.Bucket, past.ErasureName(c.Key)), erasure, quorum.WriteOptions{W: options.W})
	}
	if err != nil {
		failure := c.ProblemFor(err)
		failure.Outcome = api.Unknown
		failure.Detail = "the key was deleted, but its history may remain: send the request again; " + failure.Detail
		return failure
	}
	sendWriteResult(c, query, &value, &result)
	return nil
}
