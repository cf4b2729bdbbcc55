// Package watch implements watches and the change feed, which tell clients which keys have changed
// anywhere in the cluster. It handles only the names of keys: it neither reads nor stores values.
//
// Each node logs the changes of its own store, for the buckets that are being watched (Source). A node
// that has watchers long-polls those logs on all members (Hub), and passes each key to the matching
// watchers (Watcher).
//
// Invariant: after the last write of a key, a watcher is either notified at a time when its quorum
// read includes that write, or it is reset. docs/design/watch.md has the argument.
//
// For a bucket with keep_changes, the stores also have durable logs (storage.ChangeLogs). A Feed reads those,
// and its tokens are valid on every node. See docs/design/watch.md.
//
// Files:
//
//	source.go      Source: the change logs of the local store
//	change_log.go  a bounded, numbered log of changed keys
//	prefix_set.go  the keys for which a source responds at once
//	wire.go        the poll request and its response
//	hub.go         Hub: polling all members
//	topic.go       the state of one watched bucket in a hub
//	scope.go       from which owners a watcher needs notifications
//	watcher.go     Watcher: one client's subscription
//	feed.go        Feed: following the durable logs through ring changes and losses
//	page.go        Page: advancing a feed past the keys that were delivered
//	tail.go        the request for a durable log, and sharing it between feeds
//	position.go    the position of a feed, and its token
//	cursor.go      the position in one node's log, and its states
package watch
