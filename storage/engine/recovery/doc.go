// Package recovery opens a goleveldb database without overlooking corruption, and repairs a corrupt
// one in place. By default, goleveldb opens databases with missing data, and deletes files that it
// does not know.
//
// The package distinguishes what a crash can cause, which is expected, from everything else, which
// is data loss. A crash can tear only the dirty end of a journal and the last manifest record.
//
// Files:
//
//	open.go      Open, and the checks for missing and truncated files
//	journals.go  telling a torn write from lost records
//	manifest.go  reading the manifest
//	salvage.go   Salvage
//	rebuild.go   writing a new manifest; levels.go finds a level for each table
//	tables.go    rewriting a table without its corrupt blocks
package recovery
