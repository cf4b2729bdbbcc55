package schema

import (
	"encoding/json"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/fields"
)

// Decode decodes and validates the setting "table" of a bucket.
func Decode(text string) (*Table, error) {
	table := &Table{}
	if err := decodeStrictly(text, table); err != nil {
		return nil, item.Errorf("it is not the schema of a table: %v", err)
	}
	return table, table.Check()
}

func decodeStrictly(text string, target any) error {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	return decoder.Decode(target)
}

// MarshalJSON encodes one attribute as an object, and several as an array.
func (p KeyPart) MarshalJSON() ([]byte, error) {
	if len(p) == 1 {
		return json.Marshal(p[0])
	}
	return json.Marshal([]Attribute(p))
}

// UnmarshalJSON decodes either form of MarshalJSON.
func (p *KeyPart) UnmarshalJSON(encoded []byte) error {
	text := string(encoded)
	if strings.HasPrefix(text, "{") {
		text = "[" + text + "]"
	}
	return decodeStrictly(text, (*[]Attribute)(p))
}

// AssignIdentity gives a new table a random ID, and the present as its creation time.
func (t *Table) AssignIdentity() {
	t.ID = uuid.NewV4().String()
	t.Created = Now()
}

// Now returns the present time with the precision that descriptions have.
func Now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// Encode returns the setting "table" for a schema that comes from a client or a backup. Equal schemas have equal
// encodings. A restore in it cannot continue: the client may have no right to read its source, and a backup may lack
// items that count as copied.
func (t *Table) Encode() string {
	detached := *t
	detached.Restore.History = ""
	return detached.encodeAll()
}

func (t *Table) encodeAll() string {
	encoded, _ := json.Marshal(t) // cannot fail for a schema that passes Check
	return string(encoded)
}

// FieldIndex returns the definition of the field index that stores a secondary index.
func (index *Index) FieldIndex() string {
	var paths []string
	for _, name := range index.Key.Names() {
		paths = append(paths, fields.PathOf(name))
	}
	return strings.Join(paths, ",")
}

// TTLIndex returns the definition of the field index on the TTL attribute, which the table must have.
func (t *Table) TTLIndex() string { return fields.PathOf(t.TTLAttribute) }

// FieldIndexes returns the distinct field indexes that the table needs.
func (t *Table) FieldIndexes() []string {
	var definitions []string
	for i := range t.Indexes {
		definitions = append(definitions, t.Indexes[i].FieldIndex())
	}
	if t.TTLAttribute != "" {
		definitions = append(definitions, t.TTLIndex())
	}
	slices.Sort(definitions)
	return slices.Compact(definitions)
}

// ApplyTo returns the settings of a bucket with this schema and the field indexes that it needs.
// obsolete lists the field indexes of the previous schema. Any others were added natively, and remain.
func (t *Table) ApplyTo(settings request.Bucket, obsolete []string) (request.Bucket, error) {
	if err := t.Check(); err != nil {
		return settings, err
	}
	definitions := slices.DeleteFunc(fields.SplitDefinitions(settings.Index), func(definition string) bool {
		return slices.Contains(obsolete, definition)
	})
	definitions = append(definitions, t.FieldIndexes()...)
	slices.Sort(definitions)

	settings.Linearizable = true
	settings.Group = item.Delimiter
	settings.Index = strings.Join(slices.Compact(definitions), "\n")
	settings.Table = t.encodeAll()
	if err := fields.ValidateDefinitions(settings.Index); err != nil {
		return settings, item.Errorf("%v; each distinct key of a secondary index counts as one, and so does TTL", err)
	}
	return settings, nil
}

// CheckSettings returns an error unless the other settings of a bucket suit this schema.
func (t *Table) CheckSettings(settings request.Bucket) error {
	if !settings.Linearizable || settings.Group != item.Delimiter {
		return item.Errorf("a DynamoDB table needs consistency=linearizable and group=%s", item.Delimiter)
	}
	if settings.TTL != 0 {
		// Items would disappear although DescribeTimeToLive reports no such rule.
		return item.Errorf("a DynamoDB table cannot have a default ttl: use UpdateTimeToLive, and give each item its expiration time")
	}
	definitions := fields.SplitDefinitions(settings.Index)
	for _, needed := range t.FieldIndexes() {
		if !slices.Contains(definitions, needed) {
			return item.Errorf("this DynamoDB table needs the index %q: keep it, or remove it with UpdateTable or UpdateTimeToLive", needed)
		}
	}
	return nil
}
