package call

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/problem"
)

// The default and the range of the "timeout" parameter.
const (
	defaultTimeout = 5 * time.Second
	minTimeout     = time.Millisecond
	MaxTimeout     = 60 * time.Second
)

// maxParams limits the parameters of a query, including repeated ones. Each can take many times its
// size in memory, and is parsed before the client has authenticated. No route accepts that many.
const maxParams = 32

// mayBeEmpty lists the parameters that accept an empty value. For any other, such a value probably
// comes from an unset variable, and to ignore it would remove a restriction from the request.
var mayBeEmpty = []string{
	"cursor", // the first page
	"since",  // the start of a watch
	"is",     // matches only the empty string
}

// Query is a parsed query string. A route asks for each parameter that it accepts, and then calls
// Err, which reports invalid values and the parameters that nobody asked for. If a parameter is
// absent, its getter returns the zero value or the given default.
//
// Once its slices have grown, a reused Query allocates only for repeated or percent-encoded
// parameters.
type Query struct {
	params   []param  // in the order of their first occurrence
	accepted []string // the names that the route has asked for; only recorded if there are params
	err      error    // the first error
}

// param is one parameter of a query.
type param struct {
	name    string
	value   string
	repeats []string // the values of further occurrences
}

// Parse splits a raw query string into parameters. q must be new or recycled.
func (q *Query) Parse(rawQuery string) {
	if hasTooManyParams(rawQuery) {
		q.RecordError(problem.Invalid("a query may have at most %d parameters: omit repeated and unknown ones", maxParams))
		return
	}
	for rawQuery != "" {
		var pair string
		pair, rawQuery, _ = strings.Cut(rawQuery, "&")
		if pair == "" {
			continue
		}

		name, value, _ := strings.Cut(pair, "=")
		name, value, err := unescapeBoth(name, value, unescapeQuery)
		if err != nil {
			q.RecordError(problem.Invalid("invalid percent-encoding in the query: %v", err))
			return
		}

		if earlier := q.find(name); earlier != nil {
			earlier.repeats = append(earlier.repeats, value)
			continue
		}
		q.params = append(q.params, param{name: name, value: value})
	}
}

func hasTooManyParams(rawQuery string) bool { return strings.Count(rawQuery, "&") >= maxParams }

// unescapeQuery is url.QueryUnescape with a fast path for strings without escapes.
func unescapeQuery(s string) (string, error) {
	if strings.IndexByte(s, '%') < 0 && strings.IndexByte(s, '+') < 0 {
		return s, nil
	}
	return url.QueryUnescape(s)
}

// recycled returns an empty Query that takes over the slices of q.
func (q *Query) recycled() Query {
	clear(q.params)
	return Query{params: q.params[:0], accepted: q.accepted[:0]}
}

// find returns the parameter with a name, or nil.
func (q *Query) find(name string) *param {
	for i := range q.params {
		if q.params[i].name == name {
			return &q.params[i]
		}
	}
	return nil
}

// acceptParam records that the route supports a parameter, and returns it; nil if it is absent.
func (q *Query) acceptParam(name string) *param {
	if len(q.params) == 0 {
		return nil
	}
	q.accepted = append(q.accepted, name)
	return q.find(name)
}

// RecordError records err as the error of the query, unless it is nil or there is an earlier one.
func (q *Query) RecordError(err error) {
	if q.err == nil {
		q.err = err
	}
}

// ValueErr returns the first invalid value among the parameters that were asked for so far.
func (q *Query) ValueErr() error { return q.err }

// Has reports whether a parameter is present, without accepting it.
func (q *Query) Has(name string) bool { return q.find(name) != nil }

// Err returns the first invalid value, or else an error for the first unknown or empty parameter.
func (q *Query) Err() error {
	if q.err != nil {
		return q.err
	}
	for i := range q.params {
		name := q.params[i].name
		if name == keyParam {
			return problem.Invalid("the parameter key takes the place of the key in the path: give it once, with a value, and keep the slash after the bucket, as in /v1/kv/BUCKET/?key=KEY")
		}
		if !slices.Contains(q.accepted, name) {
			supported := strings.Join(slices.Compact(slices.Clone(q.accepted)), ", ") // a parser may ask twice
			return problem.Invalid("unknown parameter %s; supported parameters: %s", problem.QuoteInput(name), supported)
		}
		if q.params[i].value == "" && !slices.Contains(mayBeEmpty, name) {
			return problem.Invalid("%s= is empty, perhaps because a variable is not set: give it a value, or omit the parameter", name)
		}
	}
	return nil
}

// Lookup returns a parameter that may occur at most once, and whether it is present.
func (q *Query) Lookup(name string) (value string, present bool) {
	p := q.acceptParam(name)
	if p == nil {
		return "", false
	}
	if len(p.repeats) > 0 {
		q.RecordError(problem.Invalid("the parameter %s is given twice", name))
	}
	return p.value, true
}

// String returns a parameter that may be any text.
func (q *Query) String(name string) string {
	value, _ := q.Lookup(name)
	return value
}

// Strings returns all values of a parameter that may be repeated.
func (q *Query) Strings(name string) []string {
	p := q.acceptParam(name)
	if p == nil {
		return nil
	}
	return append([]string{p.value}, p.repeats...)
}

// OneOf returns a parameter whose value must be one of choices.
func (q *Query) OneOf(name string, choices ...string) string {
	value, present := q.Lookup(name)
	if present {
		q.RecordError(CheckOneOf(name, value, choices...))
	}
	return value
}

// Bool returns a parameter whose value must be "true" or "false".
func (q *Query) Bool(name string) bool {
	value, _ := q.LookupBool(name)
	return value
}

// LookupBool is like Bool, and also reports whether the parameter is present. Both accept "True" and
// "False" as well, because that is how Python's HTTP libraries format booleans.
func (q *Query) LookupBool(name string) (value, present bool) {
	text, present := q.Lookup(name)
	if present && text != "True" && text != "False" {
		q.RecordError(CheckOneOf(name, text, "true", "false"))
	}
	return text == "true" || text == "True", present
}

// Int returns a parameter whose value must be an integer from low to high.
func (q *Query) Int(name string, low, high, fallback int) int {
	value, present := q.Lookup(name)
	if !present {
		return fallback
	}
	n, err := ParseInt(name, value, low, high)
	q.RecordError(err)
	return n
}

// PageLimit returns the "limit" parameter, the size of a page. If it is absent, it is 100.
func (q *Query) PageLimit() int {
	const defaultLimit = 100
	return q.Int("limit", 1, api.MaxPageKeys, defaultLimit)
}

// Timeout returns a parameter whose value must be a duration from 1 ms to MaxTimeout.
func (q *Query) Timeout(name string) time.Duration {
	value, present := q.Lookup(name)
	if !present {
		return 0
	}
	timeout, err := api.ParseDuration(value)
	if err != nil || timeout < minTimeout || timeout > MaxTimeout {
		q.RecordError(problem.Invalid("%s=%s: use a duration from 1ms to 60s, such as 300ms or 5s", name, problem.QuoteInput(value)))
		return 0
	}
	return timeout
}

// ParseTimeout accepts the "timeout" parameter, which overrides c.Timeout.
func (c *Call) ParseTimeout() {
	c.Timeout = cmp.Or(c.Query.Timeout("timeout"), c.Timeout)
}

// peekTimeout returns what c.Timeout will be after ParseTimeout. It leaves it to the route to accept or
// reject the parameter.
func (c *Call) peekTimeout() time.Duration {
	query := Query{params: c.Query.params}
	return cmp.Or(query.Timeout("timeout"), c.Timeout)
}

// CheckOneOf returns an error unless the value of a parameter or setting is one of choices.
func CheckOneOf(name, value string, choices ...string) error {
	if slices.Contains(choices, value) {
		return nil
	}
	return problem.Invalid("%s=%s: use %s", name, problem.QuoteInput(value), strings.Join(choices, " or "))
}

// ParseInt parses a parameter or setting that must be an integer from low to high, without a plus
// sign or leading zeros.
func ParseInt(name, value string, low, high int) (int, error) {
	n, err := strconv.Atoi(value)
	isCanonical := err == nil && value == strconv.Itoa(n)
	if !isCanonical || n < low || n > high {
		return 0, problem.Invalid("%s=%s: use a number from %d to %d", name, problem.QuoteInput(value), low, high)
	}
	return n, nil
}
