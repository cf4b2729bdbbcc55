// Package expression parses and evaluates DynamoDB's expressions: conditions, filters, key conditions,
// updates and projections. The parameters that preceded expressions, such as Expected, become the same
// types. The package does no I/O.
//
// Invariants:
//
//   - Whatever can be rejected without an item is rejected by the parser.
//   - Parsed expressions are immutable, and evaluation never modifies an item.
//   - The length and the nesting of an expression are limited, and so is the memory that it can use.
//
// Errors are of type *item.Error.
//
// Files:
//
//	parser.go      tokens, placeholders, paths and operands
//	reserved.go    the words that cannot be attribute names
//	path.go        document paths, and trees of paths that do not overlap
//	condition.go   conditions and filters
//	key.go         key conditions
//	update.go      updates
//	projection.go  projections
//	legacy.go      the parameters that preceded expressions
package expression
