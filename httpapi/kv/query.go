package kv

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
)

// neverExpires is the TTL that overrides a bucket's default TTL with "no expiry".
const neverExpires time.Duration = -1

// KeyQuery holds the parameters of a request on one key. Reads and writes accept the same ones,
// except for "wait", "preview", "fields", "expires" and those for history, and ignore those that do not apply to them.
type KeyQuery struct {
	levels      consistencyLevels
	context     string        // token from the "context" parameter
	raw         bool          // respond with the bare value instead of JSON
	fullReceipt bool          // list each replica in the receipt
	returnValue bool          // include the resulting values in the response to a write
	ttl         time.Duration // 0 means the bucket's default
	expiry      uint64        // replaces ttl with a time in nanoseconds since 1970, unless it is 0
	wait        time.Duration // how long a long poll waits for a change; 0 means no long poll
	view        view
	at          uint64 // the past time to read, in nanoseconds since 1970, or 0
	history     historyQuery
	erase       bool // a delete also removes the history
}

// ParseReadQuery parses the parameters of Handlers.Get.
func ParseReadQuery(c *call.Call) KeyQuery {
	query := ParseWriteQuery(c)
	query.wait = c.Query.Timeout("wait")
	query.view = parseView(&c.Query)
	parsePastOfKey(&c.Query, &query)
	if query.raw {
		c.RefusePretty("raw=true, which returns the exact bytes of a value")
	}
	if query.raw && query.view.preview != noPreview {
		c.Query.RecordError(problem.Invalid("preview does not work with raw=true: send a Range header to read a part of a raw value"))
	}
	if query.view.fields != nil && (query.raw || query.wait > 0) {
		c.Query.RecordError(problem.Invalid("fields returns a partial value, which must not pass for the stored one, and cannot be waited for: omit raw and wait"))
	}
	return query
}

// ParsePutQuery parses the parameters of Handlers.Put.
func ParsePutQuery(c *call.Call) KeyQuery {
	query := ParseWriteQuery(c)
	expires := c.Query.Time("expires")
	switch {
	case expires.IsZero():
	case query.ttl != 0:
		c.Query.RecordError(problem.Invalid("ttl and expires both say when the value expires: send only one of them"))
	case expires.Unix() < 1 || expires.After(time.Unix(0, int64(request.MaxTimestamp))):
		c.Query.RecordError(problem.Invalid("expires=%s: use a time between the years 1970 and 2250", expires.Format(time.RFC3339)))
	default:
		query.expiry = uint64(expires.UnixNano())
	}
	return query
}

// ParseDeleteQuery parses the parameters of Handlers.Delete.
func ParseDeleteQuery(c *call.Call) KeyQuery {
	query := ParseWriteQuery(c)
	query.erase = c.Query.Bool("erase")
	return query
}

// ParseWriteQuery parses the parameters of Handlers.Patch.
func ParseWriteQuery(c *call.Call) KeyQuery {
	params := &c.Query
	var query KeyQuery
	query.levels = parseLevels(params)
	c.ParseTimeout()
	query.context = params.String("context")
	query.raw = params.Bool("raw")
	query.fullReceipt = params.OneOf("receipt", "full") != ""
	query.returnValue = params.OneOf("return", "value") != ""

	if text, present := params.Lookup("ttl"); present {
		ttl, err := parseTTL(text)
		params.RecordError(err)
		query.ttl = ttl
	}
	return query
}

// consistencyLevels are the consistency levels of a request. request.Unset means the bucket's default.
type consistencyLevels struct {
	r  request.Level // replicas that must respond to a read
	w  request.Level // replicas that must acknowledge a write
	dw request.Level // replicas that must have fsynced a write

	sloppy quorum.BoolOverride
}

// parseLevels parses "r", "w", "dw" and "sloppy", and "consistency", which is the default for r and w.
func parseLevels(params *call.Query) consistencyLevels {
	l := consistencyLevels{
		r:  levelParam(params, "r"),
		w:  levelParam(params, "w"),
		dw: levelParam(params, "dw"),
	}
	consistency := parseConsistency(params)
	l.r = cmp.Or(l.r, consistency)
	l.w = cmp.Or(l.w, consistency)
	l.sloppy = parseSloppy(params)
	return l
}

// parseReadLevel parses "r", and "consistency", which is its default.
func parseReadLevel(params *call.Query) request.Level {
	r := levelParam(params, "r")
	consistency := parseConsistency(params)
	return cmp.Or(r, consistency)
}

// parseConsistency parses "consistency", which accepts only named levels, not numbers.
func parseConsistency(params *call.Query) request.Level {
	text := params.OneOf("consistency", "one", "local", "quorum", "each", "all")
	if text == "" {
		return request.Unset
	}
	level, err := parseLevel("consistency", text)
	params.RecordError(err)
	return level
}

func levelParam(params *call.Query, name string) request.Level {
	text, present := params.Lookup(name)
	if !present {
		return request.Unset
	}
	level, err := parseLevel(name, text)
	params.RecordError(err)
	return level
}

// parseLevel parses the value of the parameter or setting with this name. Only dw may be 0.
func parseLevel(name, text string) (request.Level, error) {
	allowZero := name == "dw"
	level, err := request.ParseLevel(text, allowZero)
	if err != nil {
		return request.Unset, problem.Invalid("%s=%v", name, err)
	}
	return level, nil
}

// checkSatisfiable returns an error unless n replicas can satisfy all levels, including those that
// the operation does not use.
func (l consistencyLevels) checkSatisfiable(n int, bucket request.Bucket) error {
	err := cmp.Or(
		checkLevelSatisfiable("r", l.r, n, bucket.N),
		checkLevelSatisfiable("w", l.w, n, bucket.N),
		checkLevelSatisfiable("dw", l.dw, n, bucket.N),
	)
	if err != nil {
		return err
	}
	if l.dw == request.Unset {
		return nil // the bucket's dw is lowered to w if necessary
	}

	w := l.w
	source := "w"
	if w == request.Unset {
		w = bucket.W
		source = "the bucket's w"
	}
	if l.dw.RequiredReplicas(n) <= w.RequiredReplicas(n) {
		return nil
	}
	invalid := problem.Invalid("dw=%v cannot be met: %d > %d, which is %s: only acknowledged writes can be counted as synced, so lower dw or raise w", l.dw, l.dw.RequiredReplicas(n), w.RequiredReplicas(n), source)
	invalid.N = n
	invalid.Required = w.RequiredReplicas(n)
	return invalid
}

// checkLevelSatisfiable returns an error if a level needs more than n replicas. n is less than
// bucketN if the ring has fewer members than that.
func checkLevelSatisfiable(name string, level request.Level, n, bucketN int) error {
	if level == request.Unset || level.RequiredReplicas(n) <= n {
		return nil
	}
	err := problem.Invalid("%s=%v cannot be met: %d > n=%d", name, level, level.RequiredReplicas(n), n)
	if n < bucketN {
		err.Detail += fmt.Sprintf(" (the bucket's n is %d, but the ring has fewer members)", bucketN)
	}
	err.N = n
	err.Required = level.RequiredReplicas(n)
	return err
}

// parseSloppy parses "sloppy". If it is absent, the bucket's setting applies.
func parseSloppy(params *call.Query) (choice quorum.BoolOverride) {
	switch sloppy, present := params.LookupBool("sloppy"); {
	case sloppy:
		choice = quorum.Yes
	case present:
		choice = quorum.No
	}
	return choice
}

// keyPartParam returns a parameter that holds a part of a key.
func keyPartParam(params *call.Query, name string) string {
	value := params.String(name)
	params.RecordError(checkKeyPartLength(name, value))
	return value
}

// checkKeyPartLength rejects a prefix, bound or index value that is longer than any key.
func checkKeyPartLength(name, value string) error {
	if len(value) > api.MaxKey {
		return problem.Invalid("%s may have at most %d bytes, like a key, but it has %d", name, api.MaxKey, len(value))
	}
	return nil
}

// parseTTL parses a TTL. It returns neverExpires for "0".
func parseTTL(text string) (time.Duration, error) {
	ttl, err := api.ParseDuration(text)
	if err == nil && ttl == 0 {
		return neverExpires, nil
	}
	if err != nil || ttl < request.MinTTL || ttl > request.MaxTTL {
		return 0, problem.Invalid("ttl=%s: use a duration from %s to %s, such as 90s, 24h or 7d, or 0 for values that never expire", problem.QuoteInput(text), formatDuration(request.MinTTL), formatDuration(request.MaxTTL))
	}
	return ttl, nil
}

// formatDuration formats a duration without trailing zero units: 24h instead of 24h0m0s.
func formatDuration(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
