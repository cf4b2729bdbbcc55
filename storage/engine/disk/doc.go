// Package disk is the file layer beneath goleveldb, which makes writes durable and detects disks
// that fail, stall or return I/O errors. It adds the fsyncs that goleveldb omits, and keeps large
// background operations from delaying requests. It does not interpret the store's records.
//
// In goleveldb's terms, a journal is a write-ahead log, a table is an SSTable, and the manifest
// records which tables are live.
//
// Files:
//
//	disk.go       Disk: file creation, failure state, and sync state
//	commit.go     group commit
//	journal.go    journals, and how far each is synced
//	sync_mark.go  the synced offset, stored outside the journal
//	table.go      writing tables with pauses, and checking their footers
//	manifest.go   parsing and observing manifest records
//	read.go       I/O errors during reads, and quarantine of unreadable files
//	stall.go      detecting a disk that does not respond
//	probe.go      test writes, which find a failing disk before a client does
//	writeback.go  spreading the writeback of large files over time
//	restore.go    journals and manifests that another program has deleted
//	private.go    file permissions that exclude other users
//	files.go      the directory of a database; deleter.go deletes its large files gradually
package disk
