package node

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file is the reference model: what docs/api.md promises for sequential requests at quorum, or
// at local within one primary region, written as one in-memory map. It shares no code with the database.

// bucketType selects the rules of a bucket. It is also the bucket's name in the test.
type bucketType string

const (
	siblingsBucket     bucketType = "siblings"
	lwwBucket          bucketType = "lww"
	mergeBucket        bucketType = "merge"
	linearizableBucket bucketType = "linearizable"
	// secondLinearizableBucket lets transactions span two buckets.
	secondLinearizableBucket bucketType = "second"
)

// step numbers the writes of a run from 1. A context is the step up to which a read has seen a key.
type step int

// anyStep is the condition "exists": it accepts a value that was written at any step.
const anyStep step = math.MaxInt

// modelWrite is a PUT, PATCH or DELETE.
type modelWrite struct {
	method string
	value  modelValue
	// ttl is the ttl query parameter, or "" to omit it.
	ttl string
	// expires is the expires query parameter of a PUT, or zero to omit it.
	expires time.Time
	// context is the read that the write builds on: nil = a blind write, 0 = "none". In a
	// linearizable bucket it is the condition.
	context *step
	// ownerless is a sloppy write that reaches only fallback replicas.
	ownerless bool
}

func (w modelWrite) requiresValue() bool {
	return w.context != nil && *w.context == anyStep
}

// modelValue is a value as readers see it.
type modelValue struct {
	data        string
	contentType string
	rendered    bool      // the database has produced the JSON, so only its meaning is fixed
	expires     time.Time // zero = never
}

// modelVersion is a value and the write that created it.
type modelVersion struct {
	modelValue
	written step
	hinted  bool // only fallback replicas have it
}

// modelKey is the state of one key.
type modelKey struct {
	versions []modelVersion // several only in a siblings bucket
	document *modelField    // of a merge bucket; versions[0] is its rendering
}

// modelBucket is the state of one bucket.
type modelBucket struct {
	kind    bucketType
	level   string // the default of r, w and dw
	grouped bool
	keys    map[string]*modelKey

	unindexed    bool // its indexes are added later
	keepsChanges bool
	keepsHistory bool
}

func (b *modelBucket) isLinearizable() bool {
	return b.kind == linearizableBucket || b.kind == secondLinearizableBucket
}

// key returns the state of a key, after removing expired versions.
func (b *modelBucket) key(name string, now time.Time) *modelKey {
	k := b.keys[name]
	if k == nil {
		k = &modelKey{}
		b.keys[name] = k
	}
	k.versions = slices.DeleteFunc(k.versions, func(v modelVersion) bool {
		return !v.expires.IsZero() && !now.Before(v.expires)
	})
	if len(k.versions) == 0 {
		k.document = nil
	}
	return k
}

// write applies a write and returns the expected HTTP status. expires is the expiry time that
// results from the write's TTL.
func (b *modelBucket) write(name string, w modelWrite, at step, now, expires time.Time) int {
	if w.requiresValue() && !b.isLinearizable() && w.method != http.MethodPatch {
		return http.StatusBadRequest
	}
	if w.ownerless && b.needsOwner(w) {
		return http.StatusServiceUnavailable
	}
	next, status := b.evaluate(b.key(name, now), w, at, expires)
	if status == http.StatusOK {
		b.keys[name] = next
	}
	return status
}

// evaluate returns the status of a write, and the state of the key if it succeeds. It changes nothing.
func (b *modelBucket) evaluate(k *modelKey, w modelWrite, at step, expires time.Time) (*modelKey, int) {
	next := &modelKey{versions: slices.Clone(k.versions), document: k.document}
	status := b.apply(next, w, at, expires)
	if status == http.StatusOK && b.exceedsIndexLimit(k, next, w) {
		status = http.StatusRequestEntityTooLarge
	}
	return next, status
}

// apply changes a key, regardless of the limits of indexes.
func (b *modelBucket) apply(k *modelKey, w modelWrite, at step, expires time.Time) int {
	switch b.kind {
	case mergeBucket:
		return k.writeDocument(w, at, expires)
	case linearizableBucket, secondLinearizableBucket:
		return k.writeRegister(w, at, expires)
	}
	if w.method == http.MethodPatch {
		return http.StatusBadRequest
	}
	k.versions = slices.DeleteFunc(k.versions, func(v modelVersion) bool {
		switch {
		case b.kind == lwwBucket:
			return true
		case w.context == nil: // it replaces what its side of a network partition has
			return v.hinted == w.ownerless
		}
		return v.written <= *w.context
	})
	if w.method == http.MethodPut {
		w.value.expires = expires
		k.versions = append(k.versions, modelVersion{modelValue: w.value, written: at, hinted: w.ownerless})
	}
	return http.StatusOK
}

// needsOwner reports whether fallback replicas alone refuse a write.
func (b *modelBucket) needsOwner(w modelWrite) bool {
	if b.kind == siblingsBucket {
		return w.method == http.MethodDelete && w.context == nil
	}
	return b.kind != lwwBucket
}

// handOff gives the owners what only fallback replicas had.
func (k *modelKey) handOff() {
	for i := range k.versions {
		k.versions[i].hinted = false
	}
}

func (k *modelKey) writeRegister(w modelWrite, at step, expires time.Time) int {
	patch, _ := parseObject(w.value.data)
	if w.method == http.MethodPatch && hasUnknownOperator(patch) {
		return http.StatusBadRequest
	}
	if !k.conditionHolds(w.context) {
		return http.StatusPreconditionFailed
	}
	value := w.value
	value.expires = expires
	switch w.method {
	case http.MethodDelete:
		k.versions = nil
		return http.StatusOK
	case http.MethodPatch:
		present := map[string]any{}
		if len(k.versions) > 0 {
			var ok bool
			present, ok = parseObject(k.versions[0].data)
			if !ok {
				return http.StatusConflict
			}
			if w.ttl == "" {
				value.expires = k.versions[0].expires
			}
		}
		patched, ok := new(modelField).assign(present, at).patch(patch, at)
		if !ok {
			return http.StatusConflict
		}
		value = patched.render(value.expires)
	}
	k.versions = []modelVersion{{modelValue: value, written: at}}
	return http.StatusOK
}

// restore gives a key that has no value the saved versions.
func (b *modelBucket) restore(name string, saved []modelVersion, at step, now time.Time) {
	if len(b.key(name, now).versions) > 0 {
		return
	}
	for _, v := range saved {
		b.apply(b.key(name, now), modelWrite{method: http.MethodPut, value: v.modelValue, context: new(step)}, at, v.expires)
	}
}

// modelOperation is an operation of a transaction. The method GET stands for a get or a check.
type modelOperation struct {
	bucket *modelBucket
	key    string
	modelWrite
}

// evaluateTransaction returns the expected HTTP status of a transaction, and the indexes of the
// operations that fail. It changes nothing: only if none fails does each act like a single request.
func evaluateTransaction(operations []modelOperation, now time.Time) (status int, failed []int) {
	for i, o := range operations { // the first invalid operation is reported before any key is read
		patch, _ := parseObject(o.value.data)
		if o.method == http.MethodPatch && hasUnknownOperator(patch) {
			return http.StatusBadRequest, []int{i}
		}
	}
	status = http.StatusOK
	for i, o := range operations {
		_, result := o.bucket.evaluate(o.bucket.key(o.key, now), o.modelWrite, 0, time.Time{})
		if result == http.StatusOK {
			continue
		}
		if failed == nil {
			status = result
		}
		failed = append(failed, i)
	}
	return status, failed
}

func (k *modelKey) conditionHolds(seen *step) bool {
	switch {
	case seen == nil:
		return true
	case *seen == 0:
		return len(k.versions) == 0
	}
	return len(k.versions) > 0 && k.versions[0].written <= *seen
}

func (k *modelKey) writeDocument(w modelWrite, at step, expires time.Time) int {
	object, ok := parseObject(w.value.data)
	if w.method != http.MethodDelete && (!ok || !isJSONType(w.value.contentType)) {
		return http.StatusBadRequest
	}
	keepsExpiry := w.method == http.MethodDelete || w.method == http.MethodPatch && w.ttl == ""
	if !w.expires.IsZero() && k.document != nil {
		current := k.versions[0]
		isUnseen := w.context != nil && current.written > *w.context
		keepsExpiry = isUnseen && (current.expires.IsZero() || current.expires.After(w.expires))
	}
	if keepsExpiry && k.document != nil {
		expires = k.versions[0].expires
	}

	var next *modelField
	switch {
	case w.method == http.MethodPatch && hasUnknownOperator(object):
		return http.StatusBadRequest
	case w.requiresValue() && k.document == nil:
		return http.StatusPreconditionFailed
	case w.method == http.MethodPatch && hasBounds(object):
		return http.StatusBadRequest
	case w.method == http.MethodPatch:
		next, ok = k.document.patch(object, at)
	case w.context == nil:
		ok = true
	default:
		next, ok = k.document.without(*w.context)
	}
	if !ok {
		return http.StatusConflict
	}
	if w.method == http.MethodPut {
		next = next.assign(object, at)
	}

	k.document, k.versions = next, nil
	if next != nil {
		k.versions = []modelVersion{{modelValue: next.render(expires), written: at}}
	}
	return http.StatusOK
}

// modelField is a JSON value with the steps that changed it. nil is a field that does not exist.
// Fields are immutable.
type modelField struct {
	value  any                    // unless it is an object
	fields map[string]*modelField // non-nil for an object
	set    step                   // when it was assigned; 0 = it exists only through later changes
	added  step                   // the last $add since then; 0 = none
}

// asObject returns a copy of the field, converted to an object.
func (f *modelField) asObject(at step) *modelField {
	object := &modelField{fields: map[string]*modelField{}, set: at}
	if f == nil || f.fields == nil {
		return object
	}
	object.set = cmp.Or(f.set, at)
	for name, field := range f.fields {
		object.fields[name] = field
	}
	return object
}

// assign sets a value. If both are objects, fields that the value omits are kept.
func (f *modelField) assign(value any, at step) *modelField {
	fields, isObject := value.(map[string]any)
	if !isObject {
		return &modelField{value: value, set: at}
	}
	object := f.asObject(at)
	for name, value := range fields {
		object.fields[name] = object.fields[name].assign(value, at)
	}
	return object
}

// anyNestedObject reports whether an object below the top level of a patch matches.
func anyNestedObject(patch map[string]any, matches func(map[string]any) bool) bool {
	for _, change := range patch {
		if nested, isObject := change.(map[string]any); isObject && (matches(nested) || anyNestedObject(nested, matches)) {
			return true
		}
	}
	return false
}

// hasUnknownOperator reports whether a patch has an object without "$add" that consists of numbers whose
// names are empty, or "$" and a word.
func hasUnknownOperator(patch map[string]any) bool {
	return anyNestedObject(patch, func(object map[string]any) bool {
		for name, value := range object {
			_, isNumber := value.(json.Number)
			isOperator := name == "" || name[0] == '$' && !strings.HasPrefix(name, "$$")
			if !isNumber || !isOperator {
				return false
			}
		}
		return len(object) > 0 && object["$add"] == nil
	})
}

func hasBounds(patch map[string]any) bool {
	return anyNestedObject(patch, func(object map[string]any) bool { return object["$min"] != nil || object["$max"] != nil })
}

// patch applies RFC 7396 and $add. It fails if there is no integer to add to, the sum is out of bounds,
// or an array is patched like a set.
func (f *modelField) patch(patch any, at step) (_ *modelField, ok bool) {
	changes, isObject := patch.(map[string]any)
	if patch == nil {
		return nil, true
	}
	if !isObject {
		return f.assign(patch, at), true
	}
	if changes["$add"] != nil {
		return f.add(changes, at)
	}
	if f != nil && takesArrayForSet(f.value, changes) {
		return nil, false
	}
	object := f.asObject(at)
	for name, change := range changes {
		object.fields[name], ok = object.fields[name].patch(change, at)
		if !ok {
			return nil, false
		}
		if object.fields[name] == nil {
			delete(object.fields, name)
		}
	}
	return object, true
}

func takesArrayForSet(value any, changes map[string]any) bool {
	for _, change := range changes {
		if _, isBoolean := change.(bool); !isBoolean && change != nil {
			return false
		}
	}
	elements, _ := value.([]any)
	return len(elements) > 0
}

func (f *modelField) add(addition map[string]any, at step) (_ *modelField, ok bool) {
	if f == nil {
		f = &modelField{value: json.Number("0")}
	}
	number, _ := f.value.(json.Number)
	present, err := number.Int64()
	if err != nil {
		return nil, false
	}
	operand := func(name string) (int64, bool) {
		text, _ := addition[name].(json.Number)
		n, err := text.Int64()
		return n, err == nil
	}
	n, _ := operand("$add")
	if lowest, isSet := operand("$min"); isSet && present+n < lowest {
		return nil, false
	}
	if highest, isSet := operand("$max"); isSet && present+n > highest {
		return nil, false
	}
	return &modelField{value: json.Number(strconv.FormatInt(present+n, 10)), set: f.set, added: at}, true
}

// without removes the changes that a read has seen. It fails if a number has been incremented since
// that read.
func (f *modelField) without(seen step) (_ *modelField, ok bool) {
	if f == nil {
		return nil, true
	}
	if f.added > seen {
		return nil, false
	}
	left := &modelField{value: f.value}
	if f.set > seen {
		left.set = f.set
	}
	if f.fields != nil {
		left.fields = map[string]*modelField{}
	}
	for name, field := range f.fields {
		field, ok = field.without(seen)
		if !ok {
			return nil, false
		}
		if field != nil {
			left.fields[name] = field
		}
	}
	if left.set == 0 && len(left.fields) == 0 {
		return nil, true
	}
	return left, true
}

func (f *modelField) plain() any {
	if f.fields == nil {
		return f.value
	}
	object := map[string]any{}
	for name, field := range f.fields {
		object[name] = field.plain()
	}
	return object
}

func (f *modelField) render(expires time.Time) modelValue {
	data, err := json.Marshal(f.plain())
	if err != nil {
		panic(err)
	}
	return modelValue{data: string(data), contentType: "application/json", rendered: true, expires: expires}
}

// list returns the keys with a value that begin with a prefix, in order.
func (b *modelBucket) list(prefix string, now time.Time) (names []string) {
	for name := range b.keys {
		if strings.HasPrefix(name, prefix) && len(b.key(name, now).versions) > 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// find returns the keys that an index query finds, in order.
func (b *modelBucket) find(query url.Values, now time.Time) (names []string) {
	compare := func(a, b []any) int { return slices.CompareFunc(a, b, compareScalars) }
	if query.Get("reverse") == "true" {
		compare = func(a, b []any) int { return slices.CompareFunc(b, a, compareScalars) }
	}
	var firsts [][]any // the first matching entry of each key, followed by the key
	for _, name := range b.list(query.Get("prefix"), now) {
		entries := b.key(name, now).entries(query.Get("by"))
		entries = slices.DeleteFunc(entries, func(entry []any) bool { return !matchesQuery(entry, query) })
		if len(entries) > 0 {
			firsts = append(firsts, append(slices.MinFunc(entries, compare), name))
		}
	}
	slices.SortFunc(firsts, compare)
	for _, entry := range firsts {
		names = append(names, fmt.Sprint(entry[len(entry)-1]))
	}
	return names
}

// matchesQuery reports whether an entry of an index matches. The test writes each number in only one way.
func matchesQuery(entry []any, query url.Values) bool {
	equal := query["is"]
	for i, text := range equal {
		if entry[i] == nil || fmt.Sprint(entry[i]) != text {
			return false
		}
	}
	return len(equal) == len(entry) || isWithinBounds(entry[len(equal)], query)
}

func isWithinBounds(value any, query url.Values) bool {
	from := query.Get("from")
	to := query.Get("to")
	switch value := value.(type) {
	case string:
		return from <= value && (to == "" || value < to)
	case float64:
		low, lowErr := strconv.ParseFloat(cmp.Or(from, "-inf"), 64)
		high, highErr := strconv.ParseFloat(cmp.Or(to, "inf"), 64)
		areNumbers := lowErr == nil && highErr == nil
		return areNumbers && low <= value && value < high
	}
	return from == "" && to == ""
}

// scalarRank orders booleans, numbers and strings. It is 0 for other values.
func scalarRank(value any) int {
	switch value.(type) {
	case bool:
		return 1
	case float64:
		return 2
	case string:
		return 3
	}
	return 0
}

func compareScalars(a, b any) int {
	if a == b || scalarRank(a) != scalarRank(b) {
		return scalarRank(a) - scalarRank(b)
	}
	switch a := a.(type) {
	case float64:
		return cmp.Compare(a, b.(float64))
	case string:
		return cmp.Compare(a, b.(string))
	}
	return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b))
}

// indexedFields returns the JSON value of each field of an index, or nil where it is missing.
func (v modelValue) indexedFields(index string) (values []any) {
	var object any
	if isJSONType(v.contentType) && strings.Contains(v.data, "{") {
		_ = json.Unmarshal([]byte(v.data), &object) // invalid JSON has no fields
	}
	for path := range strings.SplitSeq(index, ",") {
		value := object
		for name := range strings.SplitSeq(path, ".") {
			parent, _ := value.(map[string]any)
			value = parent[name]
		}
		values = append(values, value)
	}
	return values
}

// entries returns the entries of all siblings in an index, which may repeat. Each has one scalar per
// field, or nil for a later field without a value.
func (k *modelKey) entries(index string) (entries [][]any) {
	for _, v := range k.versions {
		combinations := [][]any{nil}
		for i, field := range v.indexedFields(index) {
			values := membersOf(field)
			if scalarRank(field) > 0 {
				values = []any{field}
			}
			if len(values) == 0 && i > 0 {
				values = []any{nil}
			}
			longer := make([][]any, 0, len(combinations)*len(values))
			for _, combination := range combinations {
				for _, value := range values {
					longer = append(longer, append(slices.Clip(combination), value))
				}
			}
			combinations = longer
		}
		entries = append(entries, combinations...)
	}
	return entries
}

// membersOf returns the scalar elements of an array, or the names of an object's fields that are true.
func membersOf(value any) []any {
	members, _ := value.([]any)
	set, _ := value.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(set)) {
		if set[name] == true {
			members = append(members, name)
		}
	}
	return slices.DeleteFunc(members, func(member any) bool { return scalarRank(member) == 0 })
}

// limitedEntries returns the entries that count toward the limits: those of siblings that have several.
func (k *modelKey) limitedEntries(index string) (limited [][]any) {
	for _, v := range k.versions {
		if entries := keyWith(v.modelValue).entries(index); len(entries) > 1 {
			limited = append(limited, entries...)
		}
	}
	return limited
}

// usage returns the distinct entries of a key in an index as a fraction of the nearer limit.
// It counts only the bytes of strings, so the test must stay well away from the limit on bytes.
func (k *modelKey) usage(index string) float64 {
	distinct := map[[3]any]int{} // the size of each; no index of the test has more fields
	for _, entry := range k.limitedEntries(index) {
		var values [3]any
		size := 0
		for i, value := range entry {
			values[i] = value
			text, _ := value.(string)
			size += len(text)
		}
		distinct[values] = size
	}
	total := 0
	for _, size := range distinct {
		total += size
	}
	return max(float64(len(distinct))/1000, float64(total)/(256<<10))
}

// exceedsIndexLimit reports whether a write makes a key oversized, or could let an oversized key grow.
func (b *modelBucket) exceedsIndexLimit(before, after *modelKey, w modelWrite) bool {
	return slices.ContainsFunc(b.indexes(), func(index string) bool {
		usage := after.usage(index)
		switch {
		case usage <= 1, w.method == http.MethodDelete:
			return false
		case usage > before.usage(index):
			return true
		case usage <= 2:
			return false
		case b.kind == mergeBucket:
			return len(keyWith(w.value).entries(index)) > 0
		}
		isAsLarge := func(v modelVersion) bool { return keyWith(v.modelValue).usage(index) >= usage }
		return len(after.versions) > 1 || !slices.ContainsFunc(before.versions, isAsLarge)
	})
}

func keyWith(value modelValue) *modelKey {
	return &modelKey{versions: []modelVersion{{modelValue: value}}}
}

func isJSONType(contentType string) bool {
	return strings.HasPrefix(contentType, "application/json") || strings.HasSuffix(contentType, "+json")
}

func parseObject(data string) (object map[string]any, ok bool) {
	decoder := json.NewDecoder(bytes.NewReader([]byte(data)))
	decoder.UseNumber()
	err := decoder.Decode(&object)
	return object, err == nil && object != nil && json.Valid([]byte(data))
}
