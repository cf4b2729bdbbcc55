// Package schema defines what a DynamoDB table has beyond an ordinary bucket: its keys, secondary
// indexes, TTL attribute and tags. A schema is stored as JSON in the bucket's setting "table", so
// every node has it in memory, and backups carry it. The package does no I/O.
//
// schema.go has the types and their validation, settings.go their relation to the bucket's other
// settings, key.go the validation of items and the derivation of their storage keys, and value.go the
// same for the values of the bucket.
//
// Errors are of type *item.Error.
package schema

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// DynamoDB's limits.
const (
	maxNameLength      = 255 // of an index or a key attribute
	maxKeyAttributes   = 4   // in the partition key of a global index, and in its sort key
	maxLocalIndexes    = 5
	maxIncluded        = 20  // NonKeyAttributes of one index
	maxIncludedInTotal = 100 // of all indexes
	maxTags            = 50
	maxTagKey          = 128 // characters
	maxTagValue        = 256 // characters
)

// The values of Index.Projection.
const (
	ProjectAll      = "ALL"
	ProjectKeys     = "KEYS_ONLY"
	ProjectIncluded = "INCLUDE"
)

// The values of Table.BillingMode.
const (
	Provisioned   = "PROVISIONED"
	PayPerRequest = "PAY_PER_REQUEST"
)

// Table is the schema of a table.
type Table struct {
	ID      string    `json:"id"` // a UUID, which distinguishes tables that had the same name
	Created time.Time `json:"created"`

	Key                Key     `json:"key"`
	Indexes            []Index `json:"indexes,omitempty"`
	TTLAttribute       string  `json:"ttl_attribute,omitempty"` // "" if TTL is disabled
	DeletionProtection bool    `json:"deletion_protection,omitempty"`

	// These are kept and shown, but have no effect.
	BillingMode string            `json:"billing_mode"`
	Capacity    Capacity          `json:"capacity,omitzero"`
	Class       string            `json:"class,omitempty"`
	Tags        map[string]string `json:"tags,omitempty"`

	// When UpdateTable last switched to PayPerRequest, and last changed Class. Zero if it never has.
	SwitchedToPayPerRequest time.Time `json:"switched_to_pay_per_request,omitzero"`
	ClassChanged            time.Time `json:"class_changed,omitzero"`

	// WantsEncryption is set if the client has asked for encryption at rest. Whether there is any depends on
	// the disks of the cluster, which may not be the one that created the table.
	WantsEncryption bool `json:"wants_encryption,omitempty"`

	Restore Restore `json:"restore,omitzero"` // zero unless RestoreTableToPointInTime has created the table
}

// Restore describes the copy of another table's past into a new table.
type Restore struct {
	Source     string    `json:"source"` // the name of that table
	At         time.Time `json:"at"`
	InProgress bool      `json:"in_progress,omitempty"` // items are missing

	// History is the ID of the source's history bucket. It entitles the nodes to copy from it, so Encode omits it.
	History string `json:"history,omitempty"`
	Copied  int    `json:"copied,omitempty"` // how many segments of the source are complete
}

// IsRestoring reports whether the table is the incomplete target of a restore.
func (t *Table) IsRestoring() bool { return t.Restore.InProgress }

// Key is the key schema of a table or an index.
type Key struct {
	Partition KeyPart `json:"partition"`
	Sort      KeyPart `json:"sort,omitempty"` // empty if there is no sort key
}

// KeyPart is a partition key or a sort key. Only that of a global index can have several attributes.
type KeyPart []Attribute

// Attribute is the definition of a key attribute.
type Attribute struct {
	Name string `json:"name"`
	Type string `json:"type"` // S, N or B
}

// Index is a global or local secondary index.
type Index struct {
	Name       string   `json:"name"`
	Local      bool     `json:"local,omitempty"`
	Key        Key      `json:"key"`
	Projection string   `json:"projection"`
	Included   []string `json:"included,omitempty"` // with ProjectIncluded
	Capacity   Capacity `json:"capacity,omitzero"`

	// Backfilled is set if the index was added to an existing table, so that it took time to build.
	Backfilled bool `json:"backfilled,omitempty"`
}

// Capacity holds throughput settings in DynamoDB's units. 0 means not set.
type Capacity struct {
	Read      int64 `json:"read,omitempty"` // with Provisioned
	Write     int64 `json:"write,omitempty"`
	MaxRead   int64 `json:"max_read,omitempty"` // with PayPerRequest
	MaxWrite  int64 `json:"max_write,omitempty"`
	WarmRead  int64 `json:"warm_read,omitempty"`
	WarmWrite int64 `json:"warm_write,omitempty"`
}

// Warm returns the warm throughput. Unless it was raised, that is the provisioned throughput, or what
// DynamoDB gives to a new table with PayPerRequest.
func (c *Capacity) Warm() (read, write int64) {
	const (
		initialRead  = 12000
		initialWrite = 4000
	)
	return max(c.WarmRead, cmp.Or(c.Read, initialRead)), max(c.WarmWrite, cmp.Or(c.Write, initialWrite))
}

// ResetBilling removes the settings that belong to a billing mode.
func (c *Capacity) ResetBilling() { *c = Capacity{WarmRead: c.WarmRead, WarmWrite: c.WarmWrite} }

// HasSortKey reports whether there is a sort key.
func (k *Key) HasSortKey() bool { return len(k.Sort) > 0 }

func (k *Key) isMultiAttribute() bool { return len(k.Partition) > 1 || len(k.Sort) > 1 }

// Attributes returns the attributes of the partition key, followed by those of the sort key.
func (k *Key) Attributes() []Attribute { return slices.Concat(k.Partition, k.Sort) }

// Names returns the names of Attributes.
func (k *Key) Names() []string {
	names := make([]string, 0, len(k.Partition)+len(k.Sort))
	for attribute := range k.withSizeLimits {
		names = append(names, attribute.Name)
	}
	return names
}

// Index returns the index with a name, or nil.
func (t *Table) Index(name string) *Index {
	position := slices.IndexFunc(t.Indexes, func(index Index) bool { return index.Name == name })
	if position < 0 {
		return nil
	}
	return &t.Indexes[position]
}

// HasLocalIndex reports whether the table has a local secondary index.
func (t *Table) HasLocalIndex() bool {
	return slices.ContainsFunc(t.Indexes, func(index Index) bool { return index.Local })
}

// GlobalIndexCount returns the number of global secondary indexes.
func (t *Table) GlobalIndexCount() int {
	count := 0
	for i := range t.Indexes {
		if !t.Indexes[i].Local {
			count++
		}
	}
	return count
}

// KeyAttributes returns the distinct key attributes of the table and its indexes, sorted by name.
func (t *Table) KeyAttributes() []Attribute {
	attributes := t.Key.Attributes()
	for i := range t.Indexes {
		attributes = append(attributes, t.Indexes[i].Key.Attributes()...)
	}
	slices.SortFunc(attributes, func(a, b Attribute) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Type, b.Type))
	})
	return slices.Compact(attributes)
}

// Check returns an error that explains why the schema is invalid, or nil.
func (t *Table) Check() error {
	switch {
	case t.ID == "":
		return item.Errorf("the table has no ID")
	case t.Key.isMultiAttribute():
		return item.Errorf("Key Schema too big: the KeySchema of a table has one HASH element, and at most one RANGE element; only a global secondary index can have more")
	case t.BillingMode != Provisioned && t.BillingMode != PayPerRequest:
		return item.EnumError("BillingMode", t.BillingMode, Provisioned, PayPerRequest)
	case t.Class != "" && t.Class != "STANDARD" && t.Class != "STANDARD_INFREQUENT_ACCESS":
		return item.EnumError("TableClass", t.Class, "STANDARD", "STANDARD_INFREQUENT_ACCESS")
	}
	if err := cmp.Or(t.Key.check(), t.checkCapacity(t.Capacity, "the table"), t.checkIndexes(), t.checkTags()); err != nil {
		return err
	}

	attributes := t.KeyAttributes()
	for i := 1; i < len(attributes); i++ {
		if attributes[i].Name == attributes[i-1].Name {
			return item.Errorf("the attribute %q is defined with two types: %s and %s", attributes[i].Name, attributes[i-1].Type, attributes[i].Type)
		}
	}
	if len(t.TTLAttribute) > maxNameLength {
		return item.ConstraintError("AttributeName", t.TTLAttribute, "have length from 1 to %d bytes", maxNameLength)
	}
	return t.checkTimes()
}

// checkTimes rejects times that encoding/json decodes but cannot encode, such as those with the offset +24:00.
func (t *Table) checkTimes() error {
	for _, at := range []time.Time{t.Created, t.SwitchedToPayPerRequest, t.ClassChanged, t.Restore.At} {
		if _, err := at.MarshalJSON(); err != nil {
			return item.Errorf("the time %s is invalid: use a time in UTC", at.Format(time.RFC3339))
		}
	}
	return nil
}

func (k *Key) check() error {
	if len(k.Partition) < 1 || len(k.Partition) > maxKeyAttributes || len(k.Sort) > maxKeyAttributes {
		return item.Errorf("Invalid KeySchema: it has %d HASH and %d RANGE elements, but needs a HASH element, and can have %d of each", len(k.Partition), len(k.Sort), maxKeyAttributes)
	}
	names := k.Names()
	for i, attribute := range k.Attributes() {
		if attribute.Name == "" || len(attribute.Name) > maxNameLength {
			return item.ConstraintError("AttributeName", attribute.Name, "have length from 1 to %d bytes", maxNameLength)
		}
		if !item.TypeNamed(attribute.Type).IsOrdered() {
			return item.Errorf("the key attribute %q has type %.20q: use S, N or B", attribute.Name, attribute.Type)
		}
		if slices.Contains(names[:i], attribute.Name) {
			return item.Errorf("Both the Hash Key and the Range Key element in the KeySchema have the same name: the attributes of a key must be distinct, but %q occurs twice", attribute.Name)
		}
	}
	return nil
}

func (t *Table) checkCapacity(capacity Capacity, owner string) error {
	switch {
	case t.BillingMode == Provisioned && (capacity.Read < 1 || capacity.Write < 1):
		return item.InvalidParameterf("ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is %s: %s needs ProvisionedThroughput of at least 1", Provisioned, owner)
	case t.BillingMode == Provisioned && (capacity.MaxRead != 0 || capacity.MaxWrite != 0):
		return item.Errorf("with BillingMode %s, %s cannot have OnDemandThroughput", Provisioned, owner)
	case t.BillingMode == PayPerRequest && (capacity.Read != 0 || capacity.Write != 0):
		return item.InvalidParameterf("Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is %s: %s cannot have ProvisionedThroughput", PayPerRequest, owner)
	case capacity.MaxRead < 0 || capacity.MaxWrite < 0:
		return item.Errorf("the OnDemandThroughput of %s must be at least 1, or -1 for no limit", owner)
	}
	return nil
}

func (t *Table) checkIndexes() error {
	local := 0
	included := 0
	for i := range t.Indexes {
		index := &t.Indexes[i]
		if err := CheckName("index", index.Name); err != nil {
			return err
		}
		if t.Index(index.Name) != index {
			return item.InvalidParameterf("Duplicate index name: %s; an index with this name already exists", index.Name)
		}
		if err := cmp.Or(index.Key.check(), index.checkProjection(), t.checkIndexKind(index)); err != nil {
			return err
		}
		if index.Local {
			local++
		}
		included += len(index.Included)
	}

	if local > maxLocalIndexes {
		return item.InvalidParameterf("Number of LocalSecondaryIndexes exceeds per-table limit: the table has %d local secondary indexes, but the limit is %d", local, maxLocalIndexes)
	}
	if included > maxIncludedInTotal {
		return item.InvalidParameterf("Number of projected attributes in all indexes exceeds limit: the indexes have %d NonKeyAttributes in total, but the limit is %d", included, maxIncludedInTotal)
	}
	return nil
}

// checkIndexKind checks the rules that differ between global and local indexes.
func (t *Table) checkIndexKind(index *Index) error {
	switch {
	case !index.Local:
		return t.checkCapacity(index.Capacity, "the index "+index.Name)
	case !t.Key.HasSortKey() || !index.Key.HasSortKey():
		return item.Errorf("the local secondary index %s needs a sort key, and so does its table", index.Name)
	case !slices.Equal(index.Key.Partition, t.Key.Partition):
		return item.Errorf("the local secondary index %s must have the same partition key as its table", index.Name)
	case index.Key.isMultiAttribute():
		return item.Errorf("Key Schema too big: the KeySchema of the local secondary index %s has several RANGE elements; use a global secondary index", index.Name)
	}
	return nil
}

func (index *Index) checkProjection() error {
	if index.Projection != ProjectAll && index.Projection != ProjectKeys && index.Projection != ProjectIncluded {
		return item.InvalidParameterf("Unknown ProjectionType: the index %s needs a ProjectionType: %s, %s or %s", index.Name, ProjectAll, ProjectKeys, ProjectIncluded)
	}
	if (index.Projection == ProjectIncluded) != (len(index.Included) > 0) || len(index.Included) > maxIncluded {
		return item.InvalidParameterf("the index %s must have 1 to %d NonKeyAttributes if its ProjectionType is %s, and none otherwise", index.Name, maxIncluded, ProjectIncluded)
	}
	for i, name := range index.Included {
		if name == "" || len(name) > maxNameLength || slices.Contains(index.Included[:i], name) {
			return item.InvalidParameterf("the NonKeyAttributes of the index %s must be distinct, and have 1 to %d bytes", index.Name, maxNameLength)
		}
	}
	return nil
}

func (t *Table) checkTags() error {
	if len(t.Tags) > maxTags {
		return item.InvalidParameterf("the table would have %d tags, but the limit is %d", len(t.Tags), maxTags)
	}
	for key, value := range t.Tags {
		if key == "" || utf8.RuneCountInString(key) > maxTagKey || utf8.RuneCountInString(value) > maxTagValue {
			return item.InvalidParameterf("the tag %.60q must have a key of 1 to %d characters, and a value of at most %d", key, maxTagKey, maxTagValue)
		}
		if strings.HasPrefix(key, "aws:") {
			return item.InvalidParameterf("the tag %.60q has the reserved prefix aws:", key)
		}
	}
	return nil
}

// CheckName returns an error unless DynamoDB accepts a name. kind is "table" or "index".
func CheckName(kind, name string) error {
	const minNameLength = 3
	isInvalid := func(c rune) bool {
		isAlphanumeric := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
		return !isAlphanumeric && c != '_' && c != '.' && c != '-'
	}
	parameter := strings.ToUpper(kind[:1]) + kind[1:] + "Name"
	switch {
	case len(name) < minNameLength:
		return item.ConstraintError(parameter, name, "have length greater than or equal to %d", minNameLength)
	case len(name) > maxNameLength:
		return item.ConstraintError(parameter, name, "have length less than or equal to %d", maxNameLength)
	case strings.ContainsFunc(name, isInvalid):
		return item.ConstraintError(parameter, name, "satisfy regular expression pattern: [a-zA-Z0-9_.-]+")
	}
	return nil
}
