// Package transfer implements the commands that process many keys: import, export, copy, empty,
// backup, restore and job. It has their flags, files and output; package cluster/bulk does the work.
//
// Each command has a file of its name. The other files:
//
//	engine.go              connects cluster/bulk to the terminal and to exit codes
//	backup_catalog.go      rondo backup list and verify; opens backups
//	backup_keep_delete.go  rondo backup keep and delete
//	checkpoint.go          the file of import --resume
package transfer
