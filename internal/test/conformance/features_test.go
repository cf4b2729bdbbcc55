//go:build system && linux

package conformance

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// featureScenarios begin with a client that is connected to one node, with TLS and a password.
var featureScenarios = scenarios{
	"put, get and delete":   (*scenario).putGetDelete,
	"levels and receipts":   (*scenario).levelsAndReceipts,
	"siblings":              (*scenario).mergeSiblings,
	"conditions":            (*scenario).conditions,
	"key must exist":        (*scenario).keyMustExist,
	"patch if exists":       (*scenario).patchIfExists,
	"patch in a session":    (*scenario).patchIfExistsInSession,
	"patch, then replace":   (*scenario).replaceAfterPatch,
	"patch after failover":  (*scenario).patchIfExistsAfterFailover,
	"sliding expiry":        (*scenario).slidingExpiry,
	"count":                 (*scenario).countKeys,
	"filters and fields":    (*scenario).filtersAndFields,
	"tag query":             (*scenario).tagQuery,
	"compound query":        (*scenario).compoundQuery,
	"query with prefix":     (*scenario).queryWithPrefix,
	"counter query":         (*scenario).counterQuery,
	"bounds":                (*scenario).bounds,
	"session":               (*scenario).session,
	"pages":                 (*scenario).pages,
	"batch":                 (*scenario).batch,
	"transaction":           (*scenario).transaction,
	"awkward keys":          (*scenario).awkwardKeys,
	"awkward values":        (*scenario).awkwardValues,
	"invalid names":         (*scenario).invalidNames,
	"passwords":             (*scenario).passwords,
	"untrusted certificate": (*scenario).untrustedCertificate,
}

func (s *scenario) putGetDelete() {
	get := s.command("get", siblings, "")
	missing := s.do(get)
	assert.Empty(s, missing.Values)
	assert.Equal(s, api.NoContext, missing.Context)

	s.do(s.command("put", siblings, "a,b").with(Options{ContentType: "text/csv", TTLMS: time.Hour.Milliseconds()}))
	found := s.do(get)
	require.Equal(s, []string{"a,b"}, found.texts())
	assert.Equal(s, []string{"text/csv"}, found.ContentTypes)
	assert.WithinDuration(s, time.Now().Add(time.Hour), s.read(siblings, s.key).Values[0].Expires, patience)

	s.do(s.command("delete", siblings, ""))
	assert.Empty(s, s.do(get).Values)
	assert.Equal(s, []string{`{"n":1}`}, s.do(s.increment().with(Options{ReturnValue: true})).texts())
}

func (s *scenario) levelsAndReceipts() {
	written := s.do(s.command("put", siblings, "v").with(Options{W: "one", DW: "1", FullReceipt: true})).Receipt
	assert.Equal(s, 3, written.N)
	assert.Equal(s, 1, written.Required)
	assert.Positive(s, written.Durable)
	assert.NotEmpty(s, written.Replicas)
	assert.Equal(s, 2, s.do(s.command("get", siblings, "")).Receipt.Required)
	assert.Equal(s, 1, s.do(s.command("get", merged, "").with(Options{R: "1"})).Receipt.Required, "of a missing key")
	s.failWith(api.CodeInvalidArgument, api.NotApplied, s.command("put", siblings, "v").with(Options{W: "1", DW: "2"}))
}

func (s *scenario) mergeSiblings() {
	for _, value := range []string{"a", "b"} {
		s.do(s.command("put", siblings, value).with(Options{Context: api.NoContext}))
	}
	assert.ElementsMatch(s, []string{"a", "b"}, s.do(s.command("get", siblings, "")).texts())

	s.openProxied().writes.always(after(func() { s.store(siblings, s.key, "concurrent") }))
	s.do(s.command("update", siblings, "c"))
	assert.ElementsMatch(s, []string{"abc", "concurrent"}, s.stored(siblings, s.key))
}

func (s *scenario) conditions() {
	create := s.command("put", linearizable, "first").with(Options{IfAbsent: true})
	unchanged := Options{IfMatch: s.do(create).Context}
	s.failWith(api.CodePreconditionFailed, api.NotApplied, create)
	s.do(s.command("put", linearizable, "second").with(unchanged))
	s.failWith(api.CodePreconditionFailed, api.NotApplied, s.command("delete", linearizable, "").with(unchanged))
	assert.Equal(s, []string{"second"}, s.stored(linearizable, s.key))
}

func (s *scenario) keyMustExist() {
	replace := s.command("put", linearizable, "second").with(Options{IfMatch: api.Exists})
	check := s.operation("check", "", "")
	check.Context = api.Exists
	commit := commitOf(check, s.operation("put", "other", "v"))
	s.failWith(api.CodePreconditionFailed, api.NotApplied, replace)
	s.failWith(api.CodePreconditionFailed, api.NotApplied, commit)

	// The key may still be created before a lost attempt arrives.
	s.openProxied().writes.next(disconnect)
	s.failWith(api.CodePreconditionFailed, api.Unknown, replace)

	s.store(linearizable, s.key, "first")
	revision := s.do(replace).Context
	assert.Equal(s, revision, s.do(commit).Objects[0].Context)
	assert.Equal(s, []string{"second"}, s.stored(linearizable, s.key))
}

func (s *scenario) patchIfExists() {
	for _, condition := range []Options{{IfMatch: api.Exists}, {Context: api.Exists}, {IfMatch: api.Exists, Context: api.NoContext}} {
		increment := s.increment().with(condition)
		s.failWith(api.CodePreconditionFailed, api.NotApplied, increment)
		assert.Empty(s, s.stored(merged, s.key))
		s.store(merged, s.key, "{}")
		s.do(increment)
		s.assertCount(merged, 1)
		s.remove(merged, s.key)
	}
	s.failWith(api.CodeInvalidArgument, api.NotApplied, s.increment().with(Options{IfMatch: api.Exists, Once: true}))

	patch := s.operation("patch", "", addOne)
	patch.Context = api.Exists
	failure := s.do(batchOf(merged, patch)).Objects[0].Error
	require.NotNil(s, failure)
	assert.Equal(s, api.CodePreconditionFailed, failure.Code)
}

// patchIfExistsInSession checks that a later delete removes what the session has seen, and nothing else.
func (s *scenario) patchIfExistsInSession() {
	s.openSession()
	s.do(s.command("put", merged, `{"user":"ann"}`).with(Options{ContentType: "application/json"}))
	_, err := s.admin.Patch(s.Context(), merged, s.key, []byte(`{"unseen":1}`))
	require.NoError(s, err)
	s.do(s.command("patch", merged, `{"theme":"dark"}`).with(Options{IfMatch: api.Exists}))
	s.do(s.command("delete", merged, ""))
	assert.Equal(s, []string{`{"unseen":1}`}, s.stored(merged, s.key))
}

func (s *scenario) openSession() {
	open := s.openCommand(s.nodes[0].URL())
	open.Session = true
	s.do(open)
}

// replaceAfterPatch checks what a session's put or delete replaces, depending on what it did before.
func (s *scenario) replaceAfterPatch() {
	get := s.command("get", merged, "")
	patch := s.increment()
	remove := s.command("delete", merged, "")
	ifExists := s.operation("patch", "", addOne)
	ifExists.Context = api.Exists
	unseen := []string{`{"unseen":1}`}
	for name, test := range map[string]struct {
		before []Command
		write  Command
		want   []string
	}{
		"delete":         {[]Command{patch}, remove, nil},
		"put":            {[]Command{patch, patch}, s.command("put", merged, `{"v":2}`).with(Options{ContentType: "application/json"}), []string{`{"v":2}`}},
		"batches":        {[]Command{patch, batchOf(merged, s.operation("patch", "", addOne))}, batchOf(merged, s.operation("delete", "", "")), nil},
		"exists":         {[]Command{get, batchOf(merged, ifExists)}, remove, nil},
		"read":           {[]Command{patch, get, patch}, remove, unseen},
		"returned value": {[]Command{patch, patch.with(Options{ReturnValue: true})}, remove, unseen},
	} {
		s.store(merged, s.key, `{"u":1}`)
		s.openSession()
		for _, command := range test.before {
			s.do(command)
		}
		_, err := s.admin.Patch(s.Context(), merged, s.key, []byte(unseen[0]))
		require.NoError(s, err)
		s.do(test.write)
		assert.Equal(s, test.want, s.stored(merged, s.key), name)
	}
}

// patchIfExistsAfterFailover loses the first refusal of the idempotency key.
func (s *scenario) patchIfExistsAfterFailover() {
	increment := s.increment().with(Options{IfMatch: api.Exists})
	writes := &s.openProxied().writes
	writes.next(problem(400, api.CodeInvalidArgument, api.NotApplied), applied(disconnect))
	s.failWith(api.CodeInvalidArgument, api.NotApplied, increment)
	s.failWith(api.CodePreconditionFailed, api.NotApplied, increment)
	require.Len(s, writes.requests(), 4)

	s.store(merged, s.key, "{}")
	s.do(increment)
	s.assertCount(merged, 1)
	assert.Len(s, writes.requests(), 5, "the client remembers the refusal")
}

// slidingExpiry follows the guide to login sessions, through a client's session.
func (s *scenario) slidingExpiry() {
	s.openSession()
	s.store(merged, s.key, `{"u":1}`)
	var visit Command
	for _, ttl := range []time.Duration{time.Hour, 2 * time.Hour, 3 * time.Hour} {
		visit = s.command("patch", merged, "{}").with(Options{IfMatch: api.Exists, ReturnValue: true, TTLMS: ttl.Milliseconds()})
		require.Equal(s, []string{`{"u":1}`}, s.do(visit).texts())
		assert.WithinDuration(s, time.Now().Add(ttl), s.read(merged, s.key).Values[0].Expires, patience)
	}
	s.do(s.command("delete", merged, ""))
	s.failWith(api.CodePreconditionFailed, api.NotApplied, visit)
	assert.Empty(s, s.stored(merged, s.key))
}

// countKeys makes the nodes return a cursor after every two keys.
func (s *scenario) countKeys() {
	prefix := s.key + "/"
	for name := range strings.FieldsSeq("a b c d e") {
		s.store(sorted, prefix+name, fmt.Sprintf(`{"owner":%q,"name":%q}`, s.key, name))
	}
	s.openProxied().reads.always(func(x *exchange) {
		x.request.URL.RawQuery += "&limit=2"
		pass(x)
	})
	count := func(c Command) int {
		c.Op = "count"
		c.Bucket = sorted
		return s.do(c).Count
	}
	assert.Equal(s, 5, count(Command{Prefix: []byte(s.key)}))
	assert.Equal(s, 3, count(Command{Prefix: []byte(prefix), From: "b", To: "e"}))
	assert.Equal(s, 4, count(Command{By: sortedIndex, Is: []string{s.key}, From: "b"}))
	assert.Zero(s, count(Command{Prefix: []byte(prefix + "z")}))
}

func (s *scenario) filtersAndFields() {
	prefix := []byte(s.key + "/")
	for i, name := range []string{"a", "b &é", "c"} {
		s.store(sorted, fmt.Sprint(s.key, "/", i), fmt.Sprintf(`{"owner":%q,"name":%q,"price":%d.50}`, s.key, name, i))
	}
	filter := Options{Where: []byte(`{"price":{"$gt":1},"$or":[{"name":"a"},{"name":"b &é"}]}`)}
	assert.Equal(s, []string{s.key + "/1"}, s.do(Command{Op: "list", Bucket: sorted, Prefix: prefix}.with(filter)).keys())
	assert.Equal(s, 1, s.do(Command{Op: "count", Bucket: sorted, Prefix: prefix}.with(filter)).Count)
	assert.Equal(s, 3, s.do(Command{Op: "list_page", Bucket: sorted, Prefix: prefix, Limit: 10}.with(filter)).Examined)

	selection := Options{Fields: []string{"price", "none"}}
	filter.Fields = selection.Fields
	get := Command{Op: "get", Bucket: sorted, Key: []byte(s.key + "/1")}.with(selection)
	batch := Command{Op: "batch", Bucket: sorted, Operations: []Operation{{Action: "get", Key: get.Key}}}.with(selection)
	found := []Reply{s.do(get)}
	found = append(found, s.do(batch).Objects...)
	found = append(found, s.do(Command{Op: "scan", Bucket: sorted, Prefix: []byte(s.key)}.with(filter)).Objects...)
	found = append(found, s.do(Command{Op: "group", Bucket: sorted, Prefix: prefix}.with(filter)).Objects...)
	found = append(found, s.do(Command{Op: "find", Bucket: sorted, By: sortedIndex, Is: []string{s.key}}.with(filter)).Objects...)
	require.Len(s, found, 5)
	for _, object := range found {
		assert.Equal(s, []string{`{"price":1.50}`}, object.texts())
		assert.Equal(s, api.Partial, object.Context)
	}

	writeBack := Command{Op: "put", Bucket: sorted, Key: get.Key, Value: found[0].Values[0]}
	s.failWith(api.CodeInvalidArgument, api.NotApplied, writeBack.with(Options{Context: found[0].Context}))
	s.openSession()
	assert.Equal(s, api.CodeInvalidArgument, s.fail(get).Code)
	assert.Equal(s, api.CodeInvalidArgument, s.fail(batch).Code)
}

func (s *scenario) tagQuery() {
	s.store(merged, s.key+"array", fmt.Sprintf(`{"tags":[%[1]q,"other",%[1]q]}`, s.key))
	s.store(merged, s.key+"set", fmt.Sprintf(`{"tags":{%q:true}}`, s.key))
	s.store(merged, s.key+"false", fmt.Sprintf(`{"tags":{%q:false}}`, s.key))
	found := s.do(Command{Op: "find", Bucket: merged, By: tagIndex, Is: []string{s.key}})
	assert.ElementsMatch(s, []string{s.key + "array", s.key + "set"}, found.keys())
}

func (s *scenario) compoundQuery() {
	for key, name := range map[string]string{"null": `null`, "empty": `""`, "array": `["a","z"]`, "set": `{"m":true}`} {
		s.store(sorted, s.key+key, fmt.Sprintf(`{"owner":%q,"name":%s}`, s.key, name))
	}
	find := func(c Command) string {
		c.Op = "find"
		c.Bucket = sorted
		c.By = sortedIndex
		c.Is = append([]string{s.key}, c.Is...)
		return strings.ReplaceAll(strings.Join(s.do(c).keys(), " "), s.key, "")
	}
	assert.Equal(s, "null empty array set", find(Command{}))
	assert.Equal(s, "array set empty null", find(Command{Reverse: true}))
	assert.Equal(s, "set array", find(Command{From: "b"}))
	assert.Equal(s, "empty array", find(Command{To: "b"}))
	assert.Equal(s, "array", find(Command{Is: []string{"z"}}))
	assert.Equal(s, "empty", find(Command{Is: []string{""}}))
	assert.Empty(s, find(Command{Is: []string{"null"}}))
}

func (s *scenario) queryWithPrefix() {
	prefix := s.key + " &\xff"
	for _, key := range []string{prefix + "1", s.key + "other"} {
		s.store(sorted, key, fmt.Sprintf(`{"owner":%q,"name":"a"}`, s.key))
	}
	for _, op := range []string{"find", "find_page"} {
		found := s.do(Command{Op: op, Bucket: sorted, By: sortedIndex, Is: []string{s.key}, Prefix: []byte(prefix), Limit: 10})
		assert.Equal(s, []string{prefix + "1"}, found.keys(), op)
	}
}

func (s *scenario) counterQuery() {
	patch := []byte(`{"score":{"$add":5}}`)
	for player := range strings.FieldsSeq("a b c b a b") {
		s.do(Command{Op: "patch", Bucket: merged, Key: []byte(s.key + "/" + player), Value: patch})
	}
	top := s.do(Command{Op: "find", Bucket: merged, By: counterIndex, Prefix: []byte(s.key + "/"), From: "10", Reverse: true})
	assert.Equal(s, []string{s.key + "/b", s.key + "/a"}, top.keys())
}

func (s *scenario) bounds() {
	const patch = `{"n":{"$add":1,"$max":1}}`
	increment := s.command("patch", linearizable, patch).with(Options{Once: true})
	s.do(increment)
	s.failWith(api.CodeOutOfBounds, api.NotApplied, increment)
	s.failWith(api.CodeOutOfBounds, api.NotApplied, commitOf(s.operation("patch", "", patch)))

	// The number may still fall before a lost attempt arrives.
	s.openProxied().writes.next(disconnect)
	s.failWith(api.CodeOutOfBounds, api.Unknown, increment)
	assert.Equal(s, []string{`{"n":1}`}, s.stored(linearizable, s.key))
}

func (s *scenario) session() {
	p := s.startProxy()
	open := s.openCommand(p.urls[0])
	open.Session = true
	s.do(open)
	s.do(s.command("put", siblings, "mine"))
	s.store(siblings, s.key, "unseen")
	written := s.do(s.command("put", siblings, "mine again"))
	assert.ElementsMatch(s, []string{"mine again", "unseen"}, s.do(s.command("get", siblings, "")).texts())
	read := p.reads.requests()[0].request
	assert.Equal(s, written.Context, cmp.Or(read.Header.Get("Rondo-Context"), read.URL.Query().Get("context")), "the read's context")

	s.do(s.command("put", siblings, "both"))
	assert.Equal(s, []string{"both"}, s.stored(siblings, s.key))
}

// pages lists keys in pages of at most two. The second page of each listing must come from another node.
func (s *scenario) pages() {
	prefix := s.key + "/"
	var keys []string
	for _, name := range strings.Fields("a b c d e f") {
		keys = append(keys, prefix+name)
		s.store(sorted, prefix+name, fmt.Sprintf(`{"owner":"%s &+","name":%q}`, s.key, name))
	}
	shortPage := func(x *exchange) {
		if query := x.request.URL.Query(); query.Get("limit") != "1" {
			query.Set("limit", "2")
			x.request.URL.RawQuery = query.Encode()
		}
		pass(x)
	}
	list := func(c Command) []string {
		p := s.openProxied()
		p.reads.next(shortPage, truncate)
		p.reads.always(shortPage)
		c.Bucket = sorted
		return s.do(c).keys()
	}

	assert.ElementsMatch(s, keys, list(Command{Op: "list", Prefix: []byte(s.key)}))
	for _, all := range []Command{
		{Op: "group", Prefix: []byte(prefix)},
		{Op: "find", By: sortedIndex, Is: []string{s.key + " &+"}},
	} {
		middle := all
		middle.From = "b"
		middle.To = "e"
		assert.Equal(s, keys[1:4], list(middle), all.Op)
		last := all
		last.Reverse = true
		last.Limit = 3
		assert.Equal(s, []string{keys[5], keys[4], keys[3]}, list(last), all.Op)
	}
}

// operation returns an operation of a batch, on the scenario's key with a suffix.
func (s *scenario) operation(action api.TxnAction, suffix, value string) Operation {
	return Operation{Action: action, Key: []byte(s.key + suffix), Value: []byte(value)}
}

func batchOf(bucket string, operations ...Operation) Command {
	return Command{Op: "batch", Bucket: bucket, Operations: operations}
}

func commitOf(operations ...Operation) Command {
	for i := range operations {
		operations[i].Bucket = linearizable
	}
	return Command{Op: "commit", Operations: operations}
}

func (s *scenario) batch() {
	s.store(merged, s.key+"read", `{"a":1}`)
	s.store(merged, s.key+"deleted", `{"a":1}`)
	results := s.do(batchOf(merged,
		s.operation("patch", "invalid", `{"n":{"$unknown":1}}`),
		s.operation("get", "read", ""),
		s.operation("get", "missing", ""),
		s.operation("delete", "deleted", ""),
		s.operation("patch", "", addOne),
	)).Objects
	require.Len(s, results, 5)
	require.NotNil(s, results[0].Error)
	assert.Equal(s, api.NotApplied, results[0].Error.Outcome)
	for _, result := range results[1:] {
		assert.Nil(s, result.Error)
	}
	assert.Equal(s, []string{`{"a":1}`}, results[1].texts())
	assert.Empty(s, results[2].Values)
	assert.Empty(s, s.stored(merged, s.key+"deleted"))
	s.assertCount(merged, 1)
}

func (s *scenario) transaction() {
	written := s.do(commitOf(s.operation("put", "\xff", " 1.0"), s.operation("put", "b", "\x00\xff"))).Objects
	require.Len(s, written, 2)
	read := s.do(commitOf(s.operation("get", "\xff", ""), s.operation("get", "b", ""))).Objects
	require.Len(s, read, 2)
	assert.Equal(s, []string{" 1.0"}, read[0].texts())
	assert.Equal(s, []string{"\x00\xff"}, read[1].texts())

	check := s.operation("check", "b", "")
	check.Context = written[1].Context
	increment := commitOf(check, s.operation("patch", "", addOne))
	s.do(increment)
	s.do(commitOf(s.operation("delete", "b", "")))
	s.failWith(api.CodePreconditionFailed, api.NotApplied, increment)
	s.assertCount(linearizable, 1)
}

var awkwardKeys = []string{
	".", "..", "../other/key", "a/./b", "a//b", "/", "a/", "a/b", "a%2Fb", "%", "%2e%2e", `a\b`,
	"a b", "a+b", " ", "?x=1&key=y#z", `";'`, "\x00", "a\r\nb", "__proto__",
	"\u00e9", "e\u0301", "\U0001F375", "\ufeffa", "\u2028", "\ufffd", "\xff\xfe", "\xed\xa0\x80",
	strings.Repeat("\u00e9", 1024),
}

func (s *scenario) awkwardKeys() {
	bucket := s.key
	want := watchView{}
	var gets []Operation
	for i, key := range awkwardKeys {
		value := strconv.Itoa(i)
		s.do(Command{Op: "put", Bucket: bucket, Key: []byte(key), Value: []byte(value)})
		require.Equal(s, []string{value}, s.stored(bucket, key), "put %q", key)
		assert.Equal(s, []string{value}, s.do(Command{Op: "get", Bucket: bucket, Key: []byte(key)}).texts(), "get %q", key)
		gets = append(gets, Operation{Action: "get", Key: []byte(key)})
		want[key] = value
	}

	results := s.do(batchOf(bucket, gets...)).Objects
	require.Len(s, results, len(gets))
	for i, key := range awkwardKeys {
		assert.Equal(s, []string{want[key]}, results[i].texts(), "get %q in a batch", key)
	}
	require.ElementsMatch(s, awkwardKeys, s.do(Command{Op: "list", Bucket: bucket}).keys())
	assert.Equal(s, []string{"\xff\xfe"}, s.do(Command{Op: "list", Bucket: bucket, Prefix: []byte("\xff")}).keys())
	s.do(Command{Op: "watch", Bucket: bucket})
	s.watchUntil(watchView{}, want)
}

var awkwardValues = []string{
	"", "null", "false", `""`, `"text"`, "text", "NaN", "9007199254740993", "[1.0,1e400,-0]",
	" {\r\n\t\"b\": 1, \"2\": 2, \"b\": 3 }\n", `"\u00e9\/\ud800"`, `{"__proto__":{"value":"}\"","values":[]}}`,
	`1},{"delete":"other"`, "\ufefftext", "\"\u2028\u0085\"", "\x00\xff\xfe",
	strings.Repeat("\U0001F375", 40_000), strings.Repeat("\xff", 200_000),
}

// awkwardValues sends each value through all kinds of requests and responses.
func (s *scenario) awkwardValues() {
	prefix := []byte(s.key + "/")
	s.store(sorted, string(prefix), "first")
	s.do(Command{Op: "watch", Bucket: sorted, Prefix: prefix})
	s.do(Command{Op: "next"}) // further changes arrive on the stream, not in a listing

	for i, value := range awkwardValues {
		put := s.operation("put", fmt.Sprintf("/%02d", i), value)
		check := func(call string, got []string) {
			require.Len(s, got, 1, "%s of %.60q", call, value)
			assert.True(s, got[0] == value, "%s of %.60q: got %.60q", call, value, got[0])
		}
		s.do(Command{Op: "put", Bucket: linearizable, Key: put.Key, Value: put.Value})
		check("put", s.stored(linearizable, string(put.Key)))
		s.store(sorted, string(put.Key), value) // the node detects JSON and text, which it embeds in responses
		check("get", s.do(Command{Op: "get", Bucket: sorted, Key: put.Key}).texts())
		check("group", s.only(Command{Op: "group", Bucket: sorted, Prefix: put.Key}).texts())
		check("watch", s.nextValuesOf(put.Key))
		s.only(batchOf(siblings, put))
		check("batched put", s.stored(siblings, string(put.Key)))
		check("batched get", s.only(batchOf(sorted, Operation{Action: "get", Key: put.Key})).texts())
	}
}

// only returns the one object that a command must return.
func (s *scenario) only(c Command) Reply {
	s.Helper()
	objects := s.do(c).Objects
	require.Len(s, objects, 1)
	require.Nil(s, objects[0].Error)
	return objects[0]
}

// nextValuesOf waits until the watch reports that a key exists.
func (s *scenario) nextValuesOf(key []byte) []string {
	for {
		change := s.do(Command{Op: "next"})
		if bytes.Equal(change.Key, key) && len(change.Values) > 0 {
			return change.texts()
		}
	}
}

func (s *scenario) invalidNames() {
	assert.Equal(s, api.CodeInvalidArgument, s.fail(Command{Op: "get", Bucket: siblings}).Code, "an empty key")
	s.failWith(api.CodeInvalidArgument, api.NotApplied, Command{Op: "delete", Bucket: siblings})
	for _, bucket := range []string{"", ".", "..", "a/b", "../kv/a", "a?b"} {
		s.failWith(api.CodeInvalidArgument, api.NotApplied, s.command("put", bucket, "v"))
	}
}

func (s *scenario) passwords() {
	wrong := s.openCommand(s.nodes[0].URL())
	wrong.Password = "wr\u00f6ng \u2603"
	s.do(wrong)
	s.failWith("unauthenticated", api.NotApplied, s.increment())
	s.do(Command{Op: "watch", Bucket: siblings})
	assert.EqualValues(s, "unauthenticated", s.fail(Command{Op: "next"}).Code)

	s.fail(s.openCommand("http://192.0.2.1:7070")) // it would send the password without encryption
}

func (s *scenario) untrustedCertificate() {
	impostor := httptest.NewUnstartedServer(http.NotFoundHandler())
	impostor.Config.ErrorLog = log.New(io.Discard, "", 0)
	impostor.StartTLS()
	defer impostor.Close()
	s.open(impostor.URL)
	s.failWith(client.CodeUnreachable, api.NotApplied, s.increment())
}
