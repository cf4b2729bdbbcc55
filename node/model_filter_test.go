package node

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// The model evaluates filters on decoded JSON, and shares no code with package fields.

var modelPaths = []string{"tag", "score", "n", "n.m", "address.city"}

// randomFilter returns a filter with up to depth levels of $or.
func randomFilter(random *rand.Rand, depth int) map[string]any {
	bound := func() any { return pick[any](random, "x", "2", "", modelStrings[3], -1.0, 1.0, 1.5, 2.0, 10.0) }
	value := func() any { return pick(random, bound(), bound(), bound(), true, false) }
	filter := map[string]any{}
	for range 1 + random.IntN(4)/3 {
		path := pick(random, modelPaths...)
		switch choice := random.IntN(8); {
		case choice < 2 && depth > 0:
			filter["$or"] = []map[string]any{randomFilter(random, depth-1), randomFilter(random, 0)}
		case choice < 3:
			filter[path] = value()
		default:
			operands := map[string]any{
				"$eq": value(), "$ne": value(), "$in": []any{"x", 2.0, random.IntN(2) == 0}, "$exists": random.IntN(2) == 0,
				"$lt": bound(), "$lte": bound(), "$gt": bound(), "$gte": bound(),
			}
			names := slices.Sorted(maps.Keys(operands))
			first := pick(random, names...)
			second := pick(random, first, pick(random, names...))
			filter[path] = map[string]any{first: operands[first], second: operands[second]}
		}
	}
	return filter
}

// object returns the value as a JSON object, or nil if it is not one.
func (v modelValue) object() (object map[string]any) {
	if !isJSONType(v.contentType) || json.Unmarshal([]byte(v.data), &object) != nil {
		return nil
	}
	return object
}

func lookUpPath(object map[string]any, path string) (value any, exists bool) {
	name, rest, isNested := strings.Cut(path, ".")
	value, exists = object[name]
	if !isNested {
		return value, exists
	}
	nested, _ := value.(map[string]any)
	return lookUpPath(nested, rest)
}

func meetsFilter(object, filter map[string]any) bool {
	for path, operand := range filter {
		var holds bool
		switch operand := operand.(type) {
		case []map[string]any:
			holds = slices.ContainsFunc(operand, func(alternative map[string]any) bool { return meetsFilter(object, alternative) })
		case map[string]any:
			holds = meetsOperators(object, path, operand)
		default:
			holds = meetsOperators(object, path, map[string]any{"$eq": operand})
		}
		if !holds {
			return false
		}
	}
	return true
}

func meetsOperators(object map[string]any, path string, operators map[string]any) bool {
	field, exists := lookUpPath(object, path)
	values := membersOf(field)
	if scalarRank(field) > 0 {
		values = []any{field}
	}
	candidates := slices.Clone(values)
	for operator, operand := range operators {
		switch operator {
		case "$exists":
			if exists != operand {
				return false
			}
		case "$ne":
			if slices.Contains(values, operand) {
				return false
			}
		default:
			candidates = slices.DeleteFunc(candidates, func(value any) bool { return !comparesAs(value, operator, operand) })
			if len(candidates) == 0 {
				return false
			}
		}
	}
	return true
}

func comparesAs(value any, operator string, operand any) bool {
	switch {
	case operator == "$in":
		return slices.Contains(operand.([]any), value)
	case value == operand:
		return operator == "$eq" || strings.HasSuffix(operator, "e")
	case scalarRank(value) != scalarRank(operand):
		return false
	case compareScalars(value, operand) < 0:
		return strings.HasPrefix(operator, "$lt")
	}
	return strings.HasPrefix(operator, "$gt")
}

// checkFilters now and then reads with a filter or with fields, while a replica may still lack the last write.
// It has its own random numbers, so that the other requests of a seed do not depend on it.
func (r *modelRun) checkFilters(bucket *modelBucket, key string) {
	others := r.random
	r.random = r.filters
	defer func() { r.random = others }()
	switch r.random.IntN(16) {
	case 0, 1:
		r.avoidExpiry(bucket, modelMargin)
		r.list(bucket)
	case 2:
		r.find(bucket)
	case 3:
		r.getFields(bucket, key)
	default:
		r.listByValue(bucket, key)
	}
}

// listByValue lists a key with a filter that describes its value closely, so that an earlier value is unlikely to
// match. A random filter seldom tells the two apart.
func (r *modelRun) listByValue(bucket *modelBucket, key string) {
	r.avoidExpiry(bucket, modelMargin)
	versions := bucket.key(key, time.Now()).versions
	if len(versions) == 0 || r.fault != replicaLags {
		return
	}
	filter := map[string]any{}
	for _, path := range modelPaths {
		value, exists := lookUpPath(versions[0].object(), path)
		filter[path] = map[string]any{"$exists": exists}
		if scalarRank(value) > 0 {
			filter[path] = value
		}
	}
	query := url.Values{"prefix": {key}}
	r.checkPage(bucket, query, r.applyFilter(bucket, query, filter, bucket.list(key, time.Now())), false)
}

// applyFilter adds a filter to a listing, and returns those of its keys that match.
func (r *modelRun) applyFilter(bucket *modelBucket, query url.Values, filter map[string]any, keys []string) []string {
	query.Set("where", r.encode(filter))
	return slices.DeleteFunc(keys, func(key string) bool {
		return !slices.ContainsFunc(bucket.key(key, time.Now()).versions, func(v modelVersion) bool { return meetsFilter(v.object(), filter) })
	})
}

// getFields reads some fields of a key, and compares them.
func (r *modelRun) getFields(bucket *modelBucket, key string) {
	r.avoidExpiry(bucket, modelMargin)
	var want []string
	for _, version := range bucket.key(key, time.Now()).versions {
		selected := map[string]any{}
		if tag, exists := lookUpPath(version.object(), "tag"); exists {
			selected["tag"] = tag
		}
		if city, exists := lookUpPath(version.object(), "address.city"); exists {
			selected["address"] = map[string]any{"city": city}
		}
		want = append(want, r.encode(selected))
	}

	var answer api.Object
	status := r.send(client.Request{Path: keyPath(bucket, key), Query: url.Values{"fields": {"tag,address.city"}}}, &answer)
	var got []string
	for _, value := range answer.Values {
		got = append(got, r.encode(modelValue{data: string(value.Data), contentType: value.ContentType}.object()))
	}
	slices.Sort(want)
	slices.Sort(got)
	if status != http.StatusOK && status != http.StatusNotFound || !slices.Equal(got, want) {
		r.failf("fields of %s/%q: status %d with %.400q, want %.400q", bucket.kind, key, status, got, want)
	}
}

func (r *modelRun) encode(object map[string]any) string {
	text, err := json.Marshal(object)
	if err != nil {
		r.failf("%v", err)
	}
	return string(text)
}
