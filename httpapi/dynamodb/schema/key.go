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
		return item.Errorf("the key attribute %q is missing", a.Name)
	case value.Type.String() != a.Type:
		return item.Errorf("type mismatch for the key attribute %q: expected %s, but got %s", a.Name, a.Type, value.Type)
	case value.Text == "":
		return item.Errorf("the key attribute %q cannot have an empty value", a.Name)
	case len(value.Text) > maxBytes:
		return item.Errorf("the key attribute %q has %d bytes, but the limit is %d", a.Name, len(value.Text), maxBytes)
	}
	return nil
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
		return "", item.Errorf("the provided key does not match the schema: it must consist of %s", strings.Join(t.Key.Names(), " and "))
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
			return item.Errorf("invalid value for the index %s: %v", t.Indexes[i].Name, err)
		}
	}
	return nil
}

func (index *Index) checkItem(it item.Item) error {
	checkIfPresent := func(attribute *Attribute, value item.Value, maxBytes int) error {
		if value.Type == item.Missing {
			return nil
		}
		return attribute.CheckValue(value, maxBytes)
	}
	partition := it.Get(index.Key.Partition.Name)
	sort := it.Get(index.Key.Sort.Name)
	err := cmp.Or(checkIfPresent(&index.Key.Partition, partition, MaxPartitionKey), checkIfPresent(&index.Key.Sort, sort, MaxSortKey))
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
