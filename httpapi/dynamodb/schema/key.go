package schema

import (
	"cmp"
	"slices"
	"strings"

	"github.com/rondodb/rondo/httpapi/dynamodb/item"
	"github.com/rondodb/rondo/storage/fields"
)

// The size limits of key values, in bytes.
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

// ValuesIn returns the values of the key attributes in an item, or an error if one is missing or
// invalid. sort is the zero Value if the key has no sort key.
func (k *Key) ValuesIn(it item.Item) (partition, sort item.Value, err error) {
	partition = it.Get(k.Partition.Name)
	err = k.Partition.CheckValue(partition, MaxPartitionKey)
	if err != nil || !k.HasSortKey() {
		return partition, sort, err
	}
	sort = it.Get(k.Sort.Name)
	return partition, sort, k.Sort.CheckValue(sort, MaxSortKey)
}

// StorageKey returns the key under which an item is stored. It has at most 1,281 bytes.
func (t *Table) StorageKey(it item.Item) (string, error) {
	partition, sort, err := t.Key.ValuesIn(it)
	if err != nil {
		return "", err
	}
	return item.GroupPrefix(partition) + item.SortKeyText(sort), nil
}

// ParseKey is StorageKey for the parameter Key, which may have no other attributes.
func (t *Table) ParseKey(key item.Item) (string, error) {
	if len(key) != len(t.Key.Names()) {
		return "", item.Errorf("The provided key element does not match the schema: the key must consist of %s", strings.Join(t.Key.Names(), " and "))
	}
	for _, attribute := range t.Key.Attributes() {
		if given := key.Get(attribute.Name).Type; given.String() != attribute.Type {
			return "", item.Errorf("The provided key element does not match the schema: %q must be of type %s, but is %s", attribute.Name, attribute.Type, given)
		}
	}
	return t.StorageKey(key)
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
	partition := it.Get(index.Key.Partition.Name)
	sort := it.Get(index.Key.Sort.Name)
	err := cmp.Or(index.checkValue(&index.Key.Partition, partition, MaxPartitionKey), index.checkValue(&index.Key.Sort, sort, MaxSortKey))
	if err != nil || partition.Type == item.Missing || sort.Type == item.Missing {
		return err
	}

	const alwaysFits = 512 // bytes, even if the encoding doubles each one
	if len(partition.Text)+len(sort.Text) > alwaysFits && !fields.IsSortedExactly(partition.AppendStored(nil), sort.AppendStored(nil)) {
		return item.Errorf("Rondo sorts index keys of up to about 2,040 bytes, or 1,520 of binary data, and %q and %q together are longer", index.Key.Partition.Name, index.Key.Sort.Name)
	}
	return nil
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
