package schema

import (
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// DecodeValue returns the item in a value of the table's bucket. It fails unless the value is an item
// with this storage key. It may reuse the memory of discarded, if that is not nil.
//
// It does not check the keys of indexes, because an item may be older than an index that it violates.
func (t *Table) DecodeValue(discarded item.Item, key, contentType string, value []byte) (item.Item, error) {
	if contentType != "application/json" && !api.IsJSON(contentType) { // the usual type needs no parsing
		return nil, item.Errorf("its content type is not JSON")
	}
	it, err := item.DecodeStoredInto(discarded, string(value))
	if err != nil {
		return nil, err
	}
	derived, err := t.StorageKey(it)
	if err != nil {
		return nil, err
	}
	if derived != key {
		return nil, item.Errorf("its key attributes belong to the key %.300q", derived)
	}
	return it, nil
}

// StorageKeyOfValue is StorageKey for an item in its stored form.
func (t *Table) StorageKeyOfValue(value []byte) (string, error) {
	it, err := item.DecodeStored(string(value))
	if err != nil {
		return "", err
	}
	return t.StorageKey(it)
}
