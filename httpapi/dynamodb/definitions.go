package dynamodb

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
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

type warmThroughput struct {
	ReadUnitsPerSecond  *int64
	WriteUnitsPerSecond *int64
}

type sseSpecification struct {
	Enabled        bool
	SSEType        string
	KMSMasterKeyID string `json:"KMSMasterKeyId"`
}

// throughput holds the fields that tables and global indexes share.
type throughput struct {
	ProvisionedThroughput *provisionedThroughput
	OnDemandThroughput    *onDemandThroughput
	WarmThroughput        *warmThroughput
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
func (x *operationCall) decodeInput(input any) error {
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
	var key schema.Key
	for _, element := range elements {
		attributeType, defined := types[element.AttributeName]
		attribute := schema.Attribute{Name: element.AttributeName, Type: attributeType}
		switch {
		case !defined:
			return key, item.InvalidParameterf("Some index key attributes are not defined in AttributeDefinitions: add %.60q", element.AttributeName)
		case element.KeyType == "HASH" && key.HasSortKey():
			return key, item.Errorf("Invalid KeySchema: all HASH elements must precede the RANGE elements")
		case element.KeyType == "HASH":
			key.Partition = append(key.Partition, attribute)
		case element.KeyType != "RANGE":
			return key, item.EnumError("KeyType", element.KeyType, "HASH", "RANGE")
		case len(key.Partition) == 0:
			return key, item.Errorf("Invalid KeySchema: The first KeySchemaElement is not a HASH key type")
		default:
			key.Sort = append(key.Sort, attribute)
		}
	}
	return key, nil
}

func formatKeySchema(key *schema.Key) []keySchemaElement {
	var elements []keySchemaElement
	for _, attribute := range key.Partition {
		elements = append(elements, keySchemaElement{AttributeName: attribute.Name, KeyType: "HASH"})
	}
	for _, attribute := range key.Sort {
		elements = append(elements, keySchemaElement{AttributeName: attribute.Name, KeyType: "RANGE"})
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
	if err != nil {
		return index, err
	}
	index.Local = false
	err = d.applyTo(&index.Capacity)
	return index, err
}

// applyTo overwrites the settings that are given.
func (t *throughput) applyTo(capacity *schema.Capacity) error {
	if given := t.ProvisionedThroughput; given != nil {
		capacity.Read = given.ReadCapacityUnits
		capacity.Write = given.WriteCapacityUnits
	}
	if given := t.OnDemandThroughput; given != nil {
		capacity.MaxRead = updatedLimit(capacity.MaxRead, given.MaxReadRequestUnits)
		capacity.MaxWrite = updatedLimit(capacity.MaxWrite, given.MaxWriteRequestUnits)
	}
	if t.WarmThroughput == nil {
		return nil
	}
	return t.WarmThroughput.applyTo(capacity)
}

func (w *warmThroughput) applyTo(capacity *schema.Capacity) error {
	if w.ReadUnitsPerSecond == nil && w.WriteUnitsPerSecond == nil {
		return item.InvalidParameterf("WarmThroughput needs ReadUnitsPerSecond, WriteUnitsPerSecond, or both")
	}
	read, write := capacity.Warm()
	capacity.WarmRead = *cmp.Or(w.ReadUnitsPerSecond, &read)
	capacity.WarmWrite = *cmp.Or(w.WriteUnitsPerSecond, &write)
	if capacity.WarmRead < read || capacity.WarmWrite < write {
		return item.InvalidParameterf("the requested units are lower than current WarmThroughput, which cannot decrease: use at least %d ReadUnitsPerSecond and %d WriteUnitsPerSecond", read, write)
	}
	return nil
}

// checkEncryption refuses a request for encryption that the cluster does not provide. sse may be nil.
func (x *operationCall) checkEncryption(sse *sseSpecification) error {
	switch {
	case sse == nil || *sse == sseSpecification{}:
		return nil
	case sse.KMSMasterKeyID != "":
		return item.Errorf("KMSMasterKeyId is not supported in SSESpecification: Rondo cannot encrypt a table with a key of its own, so omit it, and use encrypted disks")
	case !sse.Enabled:
		return item.InvalidParameterf("SSEType cannot be specified unless SSESpecification is Enabled")
	case sse.SSEType != "" && sse.SSEType != "KMS":
		return item.InvalidParameterf("SSEType %.20s is not supported: omit it", sse.SSEType)
	case !x.config.EncryptedDisks:
		return item.Errorf("SSESpecification is not supported by this cluster: Rondo does not encrypt data at rest, so put the data directories on encrypted disks, and start all nodes with --encrypted-disks (RONDO_ENCRYPTED_DISKS=true)")
	}
	return nil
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
