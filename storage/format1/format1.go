// Package format1 converts the records of directory format 1 to format 2, which the other packages read.
// Both formats are frozen, so it works on bytes and shares no encoder with those packages.
//
// Conversion is deterministic, so that replicas that were equal stay equal. It leaves a converted record
// unchanged, so that it can start over after a crash.
package format1

import (
	"errors"
	"strings"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/record"
)

var errMalformed = errors.New("malformed record of format 1")

// Convert returns the converted value of a record, or value itself if that needs no change. It does not
// convert the Merkle trees, which the caller must rebuild.
func Convert(dbKey, value []byte) ([]byte, error) {
	switch dbKey[0] {
	case record.SpaceData:
		return convertObject(value)
	case record.SpaceHint:
		return convertHint(dbKey, value)
	case record.SpaceFormerCallerMetadata:
		return convertMetadata(string(dbKey[1:]), value)
	}
	return value, nil
}

// Validate is record.Validate for a database that may have records of both formats.
func Validate(dbKey, value []byte) error {
	converted, err := Convert(dbKey, value)
	if err != nil {
		return err
	}
	return record.Validate(dbKey, converted)
}

// ConvertIndex converts the definition of an index. In format 1, a dot was part of a field's name.
func ConvertIndex(index string) string {
	names := strings.Split(index, ",")
	for i, name := range names {
		names[i] = fields.PathOf(name)
	}
	return strings.Join(names, ",")
}

func copyListLen(w *wire.Writer, r *wire.Reader) int {
	count := r.ListLen(1)
	w.Uvarint(uint64(count))
	return count
}
