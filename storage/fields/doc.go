// Package fields extracts and encodes the values of secondary indexes. An index is a comma-separated
// list of JSON field names, such as "customer,created". It has an entry for each version of a key that
// is a JSON object with all of these fields. The entry consists of the values of the fields, in an
// order-preserving encoding, followed by the key. Package storage stores the entries, and package
// quorum queries them. This package does no I/O.
//
// A dot selects a field of a nested object: "address.city" is the field city of the object address. A
// top-level field with any other name can be quoted as in jq: ."user.email".
//
// Strings, numbers and booleans are indexed. The order is false, true, numbers by value, then strings by
// their bytes. An index of one field also has an entry for each member of that field: for each such element
// of an array, and for the name of each field of an object whose value is true.
//
// Files: fields.go (index definitions, and extracting values), members.go (arrays and sets), path.go (the
// syntax of a field), encode.go (the order-preserving encoding), and query.go (translating a query into
// ranges of entries).
package fields
