// Package e2e tests the rondo program from outside, as real processes on loopback: the commands,
// the examples in the documentation, ring changes, backups, and nodes that are killed or paused. It
// has only tests. One smoke test is part of "go test ./..."; the others need the build tag system.
package e2e
