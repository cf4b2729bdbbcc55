// Package item defines DynamoDB's data model: items, attribute values and decimal numbers. It does no
// I/O.
//
// An item has three encodings:
//
//   - The wire form is DynamoDB's typed JSON, such as {"n":{"N":"5"}}.
//   - The stored form is plain JSON, such as {"n":5}, so that the native API and field indexes
//     understand it.
//   - The storage key is derived from the key attributes, and sorts as DynamoDB sorts them.
//
// Invariants: values are immutable, numbers are canonical, and maps and sets are sorted and have no
// duplicates. Equal values therefore have equal encodings. No number is ever converted to a float.
//
// Files:
//
//	value.go     Value and Item: equality, order and size
//	number.go    canonical numbers and their arithmetic
//	reader.go    Reader, a JSON tokenizer that does not copy strings
//	wire.go      the wire form
//	stored.go    the stored form
//	key.go       storage keys
//	error.go     Error
//	messages.go  the messages that must be exactly DynamoDB's
package item
