// Package cli implements the commands of the rondo program.
//
// Each command is defined by a constructor such as newGetCommand, next to its help text, and is
// registered in commandGroups in root.go. Small commands have one file in this package, named after
// the command. Larger ones have a subpackage:
//
//	serve     rondo serve and rondo config
//	dev       rondo dev
//	ring      rondo ring, region and leave
//	transfer  rondo import, export, copy, empty, backup and restore
//	verify    rondo verify
//
// Package shell has what all commands share, and package backup has the backup format. Except for
// serve and dev, commands reach the cluster only through its HTTP API.
//
// The program in the folder man generates the manual pages of a release.
//
// The reference pages in docs/ are generated from the help texts, and the files in testdata/ record
// the expected output of commands. Update both with:
//
//	go test ./cmd/rondo/cli -rewrite
package cli
