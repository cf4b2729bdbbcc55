// Package dynamodb serves DynamoDB's API without streams and PartiQL. It only translates: a table
// is a linearizable bucket with key groups, an item is a JSON value in it, and a secondary index is a
// field index. See docs/design/dynamodb.md.
//
// Package httpapi authenticates a request and reads its body. This package authorizes it, because the
// table and the keys are in that body.
//
// Invariants:
//
//   - A request is validated and authorized as a whole before any part of it is written.
//   - Each parameter is honored or refused, except for those that DescribeTable only shows.
//   - A user who may not see a table cannot find out whether it exists.
//   - A write that depends on the old item is applied only if the item's revision is unchanged.
//   - A restored table serves no items until it has all of them.
//
// The subpackages do no I/O: expression has the expression language, and sigv4 the signatures. The data
// model and the definition of a table are in cluster/dynamotable, because restores and imports need
// them too.
//
// Files:
//
//	service.go      Service, and the state of one request
//	operations.go   the list of operations, and those that are refused
//	errors.go       errors in DynamoDB's form
//	parameters.go   the parameters of operations on items
//	response.go     building responses
//	capacity.go     consumed capacity
//	table.go        finding a table, and decoding its items
//	items.go        GetItem, PutItem, UpdateItem and DeleteItem
//	swap.go         read-modify-write, with concurrent changes of one item combined
//	batch.go        BatchGetItem and BatchWriteItem
//	transact.go     TransactGetItems and TransactWriteItems
//	token.go        the ClientRequestToken of a transaction
//	query.go        Query and Scan: which keys to list
//	page.go         Query and Scan: building a page
//	definitions.go  DynamoDB's JSON for keys, indexes and throughput
//	tables.go       CreateTable, UpdateTable, DeleteTable, TTL and tags
//	describe.go     DescribeTable, ListTables and the other descriptions
//	sizes.go        the item counts and sizes in a description
//	expiry.go       deleting expired items
//	recovery.go     the operations of point-in-time recovery
//	restore_copy.go filling a restored table
package dynamodb
