// Package dev implements "rondo dev", which runs a local cluster for development and fault
// injection. Each node is a child process that runs "rondo serve", so killing or freezing it is a
// real fault.
//
// The files:
//
//	dev.go         the command and its flags
//	settings.go    the node settings that it passes on, or refuses
//	run.go         starts, monitors and stops the nodes
//	welcome.go     the startup message, with example commands
//	regions.go     --regions: the simulated link, and the roles of the regions
//	playground.go  the web console with fault injection
//	verify.go      --verify: checks consistency under faults
package dev
