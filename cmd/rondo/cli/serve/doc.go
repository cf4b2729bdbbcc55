// Package serve implements "rondo serve", which runs a node, and "rondo config", which shows its
// settings. It handles what belongs to the process and not to the node: flags, signals, logging,
// and tuning of the Go runtime.
//
// The files:
//
//	serve.go    rondo serve: startup, signals and graceful shutdown
//	config.go   rondo config print, and the flags of the node settings
//	usage.go    the help, with the settings in groups
//	runtime.go  GOMAXPROCS and the soft memory limit
//	reroute.go  the hidden flag with which "rondo dev" simulates a wide-area network
package serve
