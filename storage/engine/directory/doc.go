// Package directory manages a node's data directory: its lock file, and node.json, which holds the
// node's identity and everything that a start must know before it opens the database. node.json is
// outside the database so that it can record that the database is corrupt or was rolled back. It is
// always replaced atomically, and is on disk before a change takes effect.
//
// directory.go has the lock and the updates, and identity.go the format of node.json. removal.go
// detects that the directory was emptied or replaced while in use.
package directory
