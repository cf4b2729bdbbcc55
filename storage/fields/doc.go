// Package fields extracts and encodes the values of secondary indexes. An index is a comma-separated
// list of JSON field names, such as "customer,created". It has an entry for each version of a key that
// is a JSON object with a value in the first field. The entry consists of the values of the fields, in an
// order-preserving encoding, followed by the key. Package storage stores the entries, and package
// quorum queries them. This package does no I/O.
//
// A dot selects a field of a nested object: "address.city" is the field city of the object address. A
// top-level field with any other name can be quoted as in jq: ."user.email".
//
// Strings, numbers and booleans are indexed. The order is false, true, numbers by value, then strings by
// their bytes. The values of an array or a set are its members: each such element of an array, and the name
// of each field of an object whose value is true. A version has an entry for each combination of the values
// of its fields. A later field without a value sorts first, and matches no condition.
//
// A Filter and a Selection apply the same paths, members and order to the objects that a read has returned.
//
// Files: fields.go (index definitions, and extracting values), members.go (arrays and sets), entries.go (the
// entries of an object), limit.go (the limit on them), path.go (the syntax of a field), quote.go (names
// that users must quote), encode.go (the order-preserving encoding), query.go (translating a query into ranges
// of entries), search.go (matching an object against those ranges), filter.go and filter_parse.go (filters),
// selection.go (selecting fields), and path_list.go (the paths that those two accept).
package fields
