package dynamodb

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/rondodb/rondo/httpapi/dynamodb/item"
	"github.com/rondodb/rondo/httpapi/dynamodb/schema"
)

// The types in this file have the names and fields of DynamoDB's JSON for tables.

type attributeDefinition struct {
	AttributeName string
	AttributeType string
}

type keySchemaElement struct {
	AttributeName string
	KeyType       string
}

type projection struct {
	ProjectionType   string
	NonKeyAttributes []string `json:",omitempty"`
}

type provisionedThroughput struct {
	ReadCapacityUnits  int64
	WriteCapacityUnits int64
}

type onDemandThroughput struct {
	MaxReadRequestUnits  int64 `json:",omitempty"`
	MaxWriteRequestUnits int64 `json:",omitempty"`
}

// throughput holds the fields that tables and global indexes share.
type throughput struct {
	ProvisionedThroughput *provisionedThroughput
	OnDemandThroughput    *onDemandThroughput
}

type localIndexDefinition struct {
	IndexName  string
	KeySchema  []keySchemaElement
	Projection projection
}

type globalIndexDefinition struct {
	localIndexDefinition
	throughput
}

type tag struct {
	Key   string
	Value *string // may be empty, but not absent
}

// decodeInput decodes the body of an operation on tables. Unknown fields are errors.
func (x *exchange) decodeInput(input any) error {
	if bytes.Equal(bytes.TrimSpace(x.Body), []byte("null")) { // which encoding/json accepts for any type
		return &item.Error{Message: "invalid JSON: expected an object", Malformed: true}
	}
	decoder := json.NewDecoder(bytes.NewReader(x.Body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(input); err != nil {
		if field, isUnknown := strings.CutPrefix(err.Error(), "json: unknown field "); isUnknown {
			return item.Errorf("%s does not support the parameter %.60s", x.operation.Name, field)
		}
		return &item.Error{Message: "invalid JSON: " + strings.TrimPrefix(err.Error(), "json: "), Malformed: true}
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return &item.Error{Message: "invalid JSON: there is text after the object", Malformed: true}
	}
	return nil
}

// attributeTypes returns the type of each defined attribute by its name.
func attributeTypes(definitions []attributeDefinition) (map[string]string, error) {
	types := map[string]string{}
	for _, definition := range definitions {
		if _, duplicate := types[definition.AttributeName]; duplicate {
			return nil, item.InvalidParameterf("Duplicate AttributeName: AttributeDefinitions has the attribute %.60q twice", definition.AttributeName)
		}
		if !item.TypeNamed(definition.AttributeType).IsOrdered() {
			return nil, item.EnumError("AttributeType", definition.AttributeType, "B", "N", "S")
		}
		types[definition.AttributeName] = definition.AttributeType
	}
	return types, nil
}

func parseKeySchema(elements []keySchemaElement, types map[string]string) (schema.Key, error) {
	hasPartitionKey := len(elements) > 0 && elements[0].KeyType == "HASH"
	if !hasPartitionKey || len(elements) > 2 || len(elements) == 2 && elements[1].KeyType != "RANGE" {
		return schema.Key{}, item.Errorf("a KeySchema must have one element with the KeyType HASH, optionally followed by one with RANGE")
	}
	var attributes [2]schema.Attribute
	for i, element := range elements {
		attributeType, defined := types[element.AttributeName]
		if !defined {
			return schema.Key{}, item.Errorf("the key attribute %.60q is not defined in AttributeDefinitions", element.AttributeName)
		}
		attributes[i] = schema.Attribute{Name: element.AttributeName, Type: attributeType}
	}
	return schema.Key{Partition: attributes[0], Sort: attributes[1]}, nil
}

func formatKeySchema(key *schema.Key) []keySchemaElement {
	elements := []keySchemaElement{{AttributeName: key.Partition.Name, KeyType: "HASH"}}
	if key.HasSortKey() {
		elements = append(elements, keySchemaElement{AttributeName: key.Sort.Name, KeyType: "RANGE"})
	}
	return elements
}

func (d *localIndexDefinition) parse(types map[string]string) (schema.Index, error) {
	key, err := parseKeySchema(d.KeySchema, types)
	return schema.Index{
		Name:       d.IndexName,
		Local:      true,
		Key:        key,
		Projection: d.Projection.ProjectionType,
		Included:   slices.Clone(d.Projection.NonKeyAttributes),
	}, err
}

func (d *globalIndexDefinition) parse(types map[string]string) (schema.Index, error) {
	index, err := d.localIndexDefinition.parse(types)
	index.Local = false
	d.applyTo(&index.Capacity)
	return index, err
}

// applyTo overwrites the settings that are given.
func (t *throughput) applyTo(capacity *schema.Capacity) {
	if given := t.ProvisionedThroughput; given != nil {
		capacity.Read = given.ReadCapacityUnits
		capacity.Write = given.WriteCapacityUnits
	}
	if given := t.OnDemandThroughput; given != nil {
		capacity.MaxRead = updatedLimit(capacity.MaxRead, given.MaxReadRequestUnits)
		capacity.MaxWrite = updatedLimit(capacity.MaxWrite, given.MaxWriteRequestUnits)
	}
}

func updatedLimit(current, given int64) int64 {
	switch given {
	case 0: // absent
		return current
	case -1: // removes the limit
		return 0
	}
	return given
}

// addTags adds tags to a schema, replacing those with the same keys.
func addTags(definition *schema.Table, tags []tag) error {
	if definition.Tags == nil {
		definition.Tags = map[string]string{}
	}
	given := map[string]bool{}
	for _, t := range tags {
		if err := t.check(); err != nil {
			return err
		}
		if given[t.Key] {
			return item.InvalidParameterf("Duplicate tag key: %.60q is given twice", t.Key)
		}
		given[t.Key] = true
		definition.Tags[t.Key] = *t.Value
	}
	return nil
}

// check validates a tag in a request. Stored schemas may have tags with other characters, and must
// remain valid.
func (t *tag) check() error {
	const punctuation = "+-=._:/@"
	if t.Value == nil {
		return item.Errorf("The Tag Value provided is invalid, Value: null; give the tag %.60q a Value, which may be an empty string", t.Key)
	}
	isInvalid := func(c rune) bool {
		return !unicode.In(c, unicode.Letter, unicode.Number, unicode.Space) && !strings.ContainsRune(punctuation, c)
	}
	if strings.ContainsFunc(t.Key, isInvalid) {
		return item.Errorf("The Tag Key provided is invalid, Key: %.60q; use letters, digits, spaces and %s", t.Key, punctuation)
	}
	if strings.ContainsFunc(*t.Value, isInvalid) {
		return item.Errorf("The Tag Value provided is invalid, Value: %.60q; use letters, digits, spaces and %s", *t.Value, punctuation)
	}
	return nil
}
