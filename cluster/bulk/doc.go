// Package bulk implements the operations that process many keys: backup, restore, export, import,
// copy and empty. They are ordinary clients of the HTTP API. The CLI runs them over the network, and a
// node runs them against its own handlers.
//
// An Engine prepares an operation, whose Run method may be called once. Its Progress method may be called
// from any goroutine at any time. If the context ends, Run fails with ErrInterrupted.
//
// Every operation can be run again after an interruption, and each key is written atomically. There
// are two ways to write:
//
//   - copy and restore share keyWriter. It reads each key first, compares it with sameVersions, and
//     writes conditionally, so it never replaces a concurrent write by accident.
//   - import uses blind writes and never reads. That halves the number of requests, and makes an import
//     repeatable.
//
// By default, export, copy, backup and restore read at the consistency level "each", so that they
// see the acknowledged writes of all regions.
//
// The files:
//
//	engine.go           Engine: the client, messages, pacing and memory
//	terms.go            how messages name options and commands
//	backup.go, restore.go, export.go, import.go, copy.go, empty.go  the operations
//	backup_buckets.go   selects, orders and reads the buckets of a backup
//	backup_changes.go   finds the keys that a backup must read
//	restore_damage.go   explains the damaged files that a restore has met
//	location.go         deletes, keeps and holds backups
//	export_stream.go    keeps a cut-off export from looking complete
//	import_batches.go   the batches and retries of an import
//	input/              reads the records of an import
//	import_sources.go   reads the files of an import in turn
//	import_dry_run.go   predicts which records the nodes would refuse
//	key_set.go          finds the duplicate keys of an import
//	checkpoint.go       where an import resumes
//	backup_users.go     backs up users
//	backup_redo.go      completes the transactions that run during a backup
//	backup_history.go   saves the histories of buckets
//	restore_history.go  restores them
//	users.go            restores users
//	restore_limits.go   which keys only an admin can restore
//	restore_select.go   selects the keys of a narrow restore
//	adopt_settings.go   gives an existing bucket the settings that it lacks
//	key_writer.go       writes the keys that a bucket is missing
//	target_reader.go    reads their current values, with bounded memory
//	write_stats.go      counts what keyWriter did
//	versions.go         compares the versions of a key
//	bucket_list.go      finds out which target buckets exist
//	bucket_settings.go  initializes and compares the settings of target buckets
//	tables.go           the TTL of DynamoDB tables
//	pages.go            reads a bucket page by page
//	level.go            consistency levels
//	retry.go            the retry policy
//	errors.go           errors with advice, and the classification of errors
package bulk
