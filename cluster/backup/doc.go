// Package backup implements the format of incremental backups: writing, reading, verifying and
// pruning them. It does not talk to a cluster; package bulk does that.
//
// # Format
//
// The keys of a cluster, bucket by bucket and in the order in which nodes list them, are split into
// ranges of about 4 MiB by content-defined chunking. Whether a range ends at a key depends only on
// that key's line, so a change to one key does not move the other boundaries.
//
// Each range is a file of JSON lines, similar to those of "rondo export". An unchanged range reuses
// the file of the previous backup. If only a few of its keys have changed, it reuses that file too,
// and adds a small delta file. All data files are compressed with zstd, optionally encrypted with
// age, and named after the SHA-256 of their bytes.
//
// An incremental backup reads only the sectors of the ring whose digests have changed. It inherits the
// ranges of the previous backup, marks their obsolete lines as removed, and adds ranges with the new
// lines. It finds the obsolete lines in an index of each range, so it need not read or decrypt the range.
//
// The manifest lists the ranges. It is written last, and without it there is no backup, so an
// interrupted run never leaves a partial one. docs/design/backup.md explains the design.
//
// # Files
//
//	backup.go      the types in a manifest, and the layout of a store
//	manifest.go    encodes and validates manifests
//	catalog.go     lists the manifests in a store, including unusable ones
//	lines.go       the lines of a range, and deltas between them
//	codec.go       reads, checks and decompresses data files
//	memory.go      limits the memory of ranges
//	encryption.go  age keys, and the secret that protects the metadata
//	writer.go      writes a backup
//	incremental.go inherits unchanged keys from the previous backup
//	changes.go     narrows the changed sectors to subsectors
//	redo.go        the writes of the transactions that ran during a backup
//	sidecar.go     stores the digests and indexes for that
//	reader.go      reads a backup
//	verify.go      checks all files
//	location.go    opens a store for changes, and cleans up after a failed backup
//	owner.go       decides which cluster may change a store
//	hold.go        protects running backups and restores, and kept backups, from pruning
//	inventory.go   knows which backups need which files
//	scrub.go       verifies a share of the files before each backup
//	loss.go        notices manifests that have vanished
//	overview.go    reports damaged, kept and lost backups
//	record.go      encodes the small files that are overwritten
//	retention.go   selects the backups to keep
//	prune.go       removes backups, and the files that none needs
//	fence.go       recognizes manifests that were published after their files were pruned
package backup
