package schema

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/storage/fields"
)

// The size limits of the value of one key attribute, in bytes.
const (
	MaxPartitionKey = 2048
	MaxSortKey      = 1024
)

// CheckValue returns an error unless a value, which may be missing, is valid for the key attribute.
func (a *Attribute) CheckValue(value item.Value, maxBytes int) error {
	switch {
	case value.Type == item.Missing:
		return item.InvalidParameterf("Missing the key %s in the item", a.Name)
	case value.Type.String() != a.Type:
		return item.InvalidParameterf("Type mismatch for key %s expected: %s actual: %s", a.Name, a.Type, value.Type)
	case value.Text == "":
		return item.Errorf("One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty %s value. Key: %s", a.typeWord(), a.Name)
	case len(value.Text) > maxBytes && maxBytes == MaxPartitionKey:
		return item.InvalidParameterf("Size of hashkey has exceeded the maximum size limit: %q has %d bytes, but the limit is %d", a.Name, len(value.Text), maxBytes)
	case len(value.Text) > maxBytes:
		return item.InvalidParameterf("Aggregated size of all range keys has exceeded the size limit of %d bytes: %q has %d", maxBytes, a.Name, len(value.Text))
	}
	return nil
}

// typeWord names the type in the message about an empty value. A number cannot be empty.
func (a *Attribute) typeWord() string {
	if a.Type == item.Binary.String() {
		return "binary"
	}
	return "string"
}

// CheckOperand is CheckValue for a value in a key condition.
func (a *Attribute) CheckOperand(value item.Value, maxBytes int) error {
	if value.Type.String() != a.Type {
		return item.InvalidParameterf("Condition parameter type does not match schema type: %q has type %s, not %s", a.Name, a.Type, value.Type)
	}
	return a.CheckValue(value, maxBytes)
}

// withSizeLimits iterates over Attributes, with the size limit of each, and without allocating.
func (k *Key) withSizeLimits(yield func(attribute *Attribute, maxBytes int) bool) {
	for i := range k.Partition {
		if !yield(&k.Partition[i], MaxPartitionKey) {
			return
		}
	}
	for i := range k.Sort {
		if !yield(&k.Sort[i], MaxSortKey) {
			return
		}
	}
}

// CheckValuesIn returns an error if an attribute of the key is missing or invalid in an item.
func (k *Key) CheckValuesIn(it item.Item) error {
	for attribute, maxBytes := range k.withSizeLimits {
		if err := attribute.CheckValue(it.Get(attribute.Name), maxBytes); err != nil {
			return err
		}
	}
	return nil
}

// StorageKey returns the key under which an item is stored. It has at most 1,281 bytes.
func (t *Table) StorageKey(it item.Item) (string, error) {
	if err := t.Key.CheckValuesIn(it); err != nil {
		return "", err
	}
	prefix := item.GroupPrefix(it.Get(t.Key.Partition[0].Name))
	if !t.Key.HasSortKey() {
		return prefix, nil
	}
	return prefix + item.SortKeyText(it.Get(t.Key.Sort[0].Name)), nil
}

// ParseKey is StorageKey for the parameter Key, which may have no other attributes.
func (t *Table) ParseKey(key item.Item) (string, error) {
	if !t.Key.Matches(key) {
		return "", item.Errorf(item.MessageWrongKey)
	}
	return t.StorageKey(key)
}

// Matches reports whether key consists of the key's attributes, each with its type.
func (k *Key) Matches(key item.Item) bool {
	return len(key) == len(k.Partition)+len(k.Sort) && k.IsIn(key)
}

// IsIn reports whether an item has all attributes of the key, each with its type.
func (k *Key) IsIn(it item.Item) bool {
	for attribute := range k.withSizeLimits {
		if it.Get(attribute.Name).Type.String() != attribute.Type {
			return false
		}
	}
	return true
}

// CheckItem returns an error if an item exceeds a limit, or has an invalid value for a key of an index.
func (t *Table) CheckItem(it item.Item) error {
	if err := it.CheckLimits(); err != nil {
		return err
	}
	for i := range t.Indexes {
		if err := t.Indexes[i].checkItem(it); err != nil {
			return err
		}
	}
	return nil
}

// checkValue is CheckValue for a key attribute of the index, which an item need not have.
func (index *Index) checkValue(attribute *Attribute, value item.Value, maxBytes int) error {
	switch {
	case value.Type == item.Missing:
		return nil
	case value.Type.String() != attribute.Type:
		return item.InvalidParameterf("Type mismatch for Index Key %s Expected: %s Actual: %s IndexName: %s", attribute.Name, attribute.Type, value.Type, index.Name)
	case value.Text == "":
		return item.Errorf("One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty %s value. IndexName: %s, IndexKey: %s; omit the attribute instead", attribute.typeWord(), index.Name, attribute.Name)
	case len(value.Text) > maxBytes:
		return item.InvalidParameterf("Size limit exceeded for Index Key %s Actual Size: %d bytes Max Size: %d bytes IndexName: %s", attribute.Name, len(value.Text), maxBytes, index.Name)
	}
	return nil
}

func (index *Index) checkItem(it item.Item) error {
	size := 0
	for attribute, maxBytes := range index.Key.withSizeLimits {
		value := it.Get(attribute.Name)
		if err := index.checkValue(attribute, value, maxBytes); err != nil {
			return err
		}
		size += len(value.Text)
	}
	const alwaysFits = 512 // bytes, even if the encoding doubles each one
	if size <= alwaysFits || !index.Key.HasSortKey() || !index.Contains(it) {
		return nil
	}

	var values []json.RawMessage
	for _, name := range index.Key.Names() {
		value := it.Get(name)
		values = append(values, value.AppendStored(nil))
	}
	if !fields.IsSortedExactly(values...) {
		return item.Errorf("Rondo sorts index keys of up to about 3,080 bytes, or 2,250 of binary data, and %s together are longer", strings.Join(index.Key.Names(), " and "))
	}
	return nil
}

// Contains reports whether an item is in the index, which needs a valid value for each key attribute.
func (index *Index) Contains(it item.Item) bool { return index.Key.CheckValuesIn(it) == nil }

// IndexEntry returns the attributes that an index has of an item, or nil if it does not contain the item.
func (t *Table) IndexEntry(index *Index, it item.Item) item.Item {
	switch {
	case !index.Contains(it):
		return nil
	case index.Projection == ProjectAll:
		return it
	}
	return it.Select(t.ProjectedNames(index))
}

// KeyNames returns the distinct attributes that identify a position in an index, or in the table if
// index is nil.
func (t *Table) KeyNames(index *Index) []string {
	names := t.Key.Names()
	if index != nil {
		names = append(names, index.Key.Names()...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ProjectedNames returns the attributes that an index has. It returns nil if it has all, or is nil.
func (t *Table) ProjectedNames(index *Index) []string {
	if index == nil || index.Projection == ProjectAll {
		return nil
	}
	return append(t.KeyNames(index), index.Included...)
}
