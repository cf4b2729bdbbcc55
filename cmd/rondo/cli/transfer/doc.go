// Package transfer implements the commands that process many keys: import, export, copy, empty,
// backup and restore. They are ordinary clients of the HTTP API.
//
// Every command can be run again after an interruption, and each key is written atomically. There
// are two ways to write:
//
//   - copy and restore share keyWriter. It reads each key first, compares it with sameVersions, and
//     writes conditionally, so it never replaces a concurrent write by accident.
//   - import uses blind writes and never reads. That halves the number of requests, and makes the last
//     line for a key win.
//
// By default, export, copy, backup and restore read at the consistency level "each", so that they
// see the acknowledged writes of all regions.
//
// The files:
//
//	import.go, importer.go  the command, and its batches and retries
//	line_reader.go          reads and decompresses the input of an import
//	record.go               parses one line of it
//	checkpoint.go           import --resume
//	export.go, copy.go, empty.go, restore.go  the commands of those names
//	backup.go               rondo backup; the format is in package backup
//	backup_catalog.go       rondo backup list and verify; opens backups
//	users.go                backs up and restores users
//	key_writer.go           writes the keys that a bucket is missing
//	write_stats.go          counts and reports what keyWriter did
//	versions.go             compares the versions of a key
//	bucket_settings.go      initializes and compares the settings of target buckets
//	tables.go               the TTL and the keys of DynamoDB tables
//	pages.go                reads a bucket page by page
//	level.go                consistency levels
//	retry.go, errors.go     the retry policy, and the classification of errors
package transfer
