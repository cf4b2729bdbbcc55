// Package lookup performs point lookups in the tables of a goleveldb database, at a cost that hardly
// grows with the amount of data.
//
// goleveldb's own Get searches the memtables, and then searches the index of each candidate table
// before it tests that table's Bloom filter. In a large store, these are ten or more searches through
// cold memory. This package tests the filters first, so it usually searches one index and reads one
// block.
//
// It only reads, and goleveldb remains authoritative: goleveldb serves keys that may be in a memtable,
// and every lookup that encounters an unexpected table. So only goleveldb reports corruption.
// docs/design/lookup.md explains why both return the same results.
//
// Files:
//
//	db.go            DB, which chooses between this package and goleveldb
//	view.go          the current tables, as the manifest lists them
//	write_filter.go  which keys may be in a memtable
//	large.go         the parts of large values, and whether a lookup may meet one
//	tables.go        the cache of open tables
//	reader.go        searching one table; block.go reads its blocks
//	filter.go        the Bloom filter that is stored in each table
package lookup
