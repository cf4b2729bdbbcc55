package httpapi

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
)

// shapes lists the types of package api that have their own schema. If a type has several, each
// covers some of its fields.
var shapes = []struct {
	shape   any
	schemas string
}{
	{api.Receipt{}, "ReadReceipt WriteReceipt"},
	{api.Object{}, "ReadResult WriteResult"},
	{api.KeyHistory{}, "KeyHistory"},
	{api.ReplicaReceipt{}, "ReplicaReceipt"},
	{api.Bucket{}, "Bucket"},
	{api.Bucket{}, "BucketChange"},
	{api.TxnResult{}, "TxnResult"},
	{api.Explanation{}, "Explanation"},
	{api.Cluster{}, "Cluster"},
	{api.LastBackup{}, "LastBackup"},
	{api.BackupSecret{}, "BackupSecret"},
	{api.SealedUsers{}, "SealedUsers"},
	{api.Digests{}, "Digests"},
	{api.Backups{}, "Backups"},
	{api.Backup{}, "Backup"},
	{api.BackupRequest{}, "BackupRequest"},
	{api.KeptBackup{}, "KeptBackup"},
	{api.Lineage{}, "Lineage"},
	{api.RestoreRequest{}, "RestoreRequest"},
	{api.UndoRequest{}, "UndoRequest"},
	{api.Jobs{}, "Jobs"},
	{api.Job{}, "Job"},
	{api.TxnLog{}, "TxnLog"},
	{api.TxnLogPage{}, "TxnLogPage"},
	{api.Node{}, "Node"},
	{api.ClusterHealth{}, "ClusterHealth"},
	{api.Warning{}, "Warning"},
	{api.HistoryPoint{}, "HistoryPoint"},
	{api.NodeHistory{}, "NodeHistory"},
	{api.History{}, "History"},
	{api.Advice{}, "Advice"},
	{api.Event{}, "Event"},
	{api.Events{}, "Events"},
	{api.Hints{}, "Hints"},
	{api.Tombstones{}, "Tombstones"},
	{api.RepairProgress{}, "RepairProgress"},
	{api.BulkDeleteProgress{}, "BulkDeleteProgress"},
	{api.ImportResult{}, "ImportResult"},
	{api.Ring{}, "Ring"},
	{api.RingChange{}, "RingChange"},
	{api.RingLimitResult{}, "RingLimitResult"},
	{api.SafeToStop{}, "Safety"},
	{api.Users{}, "Users"},
	{api.User{}, "User"},
	{api.UserChange{}, "UserChange"},
	{api.WatchEvent{}, "WatchEvent"},
	{api.ReadOnly{}, "ReadOnly"},
	{api.Problem{}, "Problem"},
}

// apart lists the schemas without a matching struct: strings, documents with one field, patches, and those
// with custom encodings in package api.
const apart = "Context Key TextKey BinaryKey Value Version Page PageEntry BucketPatch ExportLine BatchOperation TxnOperation BatchResult BatchReadResult BatchWriteResult HintsChange LossAcceptance RingLimit NewPassword BackupEnd BackupChange ReadOnlyChange"

// The schemas of the OpenAPI document match the types of package api: the same fields, of the same
// kinds, and the same ones optional.
func TestShapes(t *testing.T) {
	doc := validator(t).doc.Components.Schemas
	s := shapeTest{t: t, seen: map[*openapi3.Schema]bool{}}
	for _, one := range shapes {
		var schemas []*openapi3.Schema
		for name := range strings.FieldsSeq(one.schemas) {
			if doc[name] == nil {
				t.Fatalf("there is no schema %s", name)
			}
			schemas = append(schemas, doc[name].Value)
		}
		s.object(one.schemas, reflect.TypeOf(one.shape), schemas...)
	}
	for name, schema := range doc {
		if !s.seen[schema.Value] && !slices.Contains(strings.Fields(apart), name) {
			t.Errorf("no type is held against the schema %s", name)
		}
	}
}

type shapeTest struct {
	t    *testing.T
	seen map[*openapi3.Schema]bool
}

// object compares a struct with the schemas of its parts.
func (s *shapeTest) object(at string, shape reflect.Type, schemas ...*openapi3.Schema) {
	members := map[string]*openapi3.Schema{}
	required := map[string]int{}
	for _, schema := range schemas {
		s.seen[schema] = true
		for name, member := range schema.Properties {
			members[name] = member.Value
		}
		for _, name := range schema.Required {
			required[name]++
		}
	}
	for _, field := range reflect.VisibleFields(shape) {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			continue
		}
		member := members[name]
		if member == nil {
			s.t.Errorf("%s: %s.%s has %q, which is not in the document", at, shape, field.Name, name)
			continue
		}
		delete(members, name)
		// api.Bucket is also the body of requests, in which every field is optional.
		if len(schemas) == 1 && required[name] > 0 && shape != reflect.TypeFor[api.Bucket]() {
			assert.NotEqual(s.t, "omitempty", options, "%s: %s.%s may leave %q out, which is required", at, shape, field.Name, name)
		}
		if options == "string" { // a number in quotes
			field.Type = reflect.TypeFor[string]()
		}
		s.member(at+"."+name, field.Type, member)
	}
	for name := range members {
		s.t.Errorf("%s: %s has no %q", at, shape, name)
	}
}

// jsonKinds maps the types of JSON Schema to Go kinds.
var jsonKinds = map[string][]reflect.Kind{
	"string": {reflect.String}, "boolean": {reflect.Bool}, "number": {reflect.Float64},
	"integer": {reflect.Int, reflect.Int64, reflect.Uint64}, "array": {reflect.Slice},
	"object": {reflect.Struct, reflect.Map},
}

// member compares the type of a field with its schema.
func (s *shapeTest) member(at string, shape reflect.Type, schema *openapi3.Schema) {
	for _, one := range schema.OneOf { // an object or null
		if len(one.Value.Properties) > 0 && !one.Value.Type.Is("null") {
			schema = one.Value
		}
	}
	if shape.Kind() == reflect.Pointer {
		shape = shape.Elem()
	}
	if shape == reflect.TypeFor[[]byte]() { // in base64
		shape = reflect.TypeFor[string]()
	}
	_, own := reflect.New(shape).Interface().(json.Unmarshaler)
	if s.seen[schema] || own || shape == reflect.TypeFor[time.Time]() {
		return // compared, or read and written by itself
	}
	for kind, goes := range jsonKinds {
		if schema.Type.Includes(kind) && !slices.Contains(goes, shape.Kind()) {
			s.t.Errorf("%s: got the type %v, want one for JSON %s", at, shape, kind)
		}
	}
	switch {
	case shape.Kind() == reflect.Slice && schema.Items != nil:
		s.member(at, shape.Elem(), schema.Items.Value)
	case shape.Kind() == reflect.Map && schema.AdditionalProperties.Schema != nil:
		s.member(at, shape.Elem(), schema.AdditionalProperties.Schema.Value)
	case shape.Kind() == reflect.Struct:
		s.object(at, shape, schema)
	}
}
