// Package faults breaks clusters of real rondo processes while clients write and read, and has the
// checkers judge what the clients saw. Its faults are kill -9, pauses, splits, one-way cuts, loss,
// delay, and damaged and full disks. It has only tests, which need the build tag system.
// Network faults need root, ip and nft; disk faults need root and mkfs.ext4.
//
// To see that the tests can fail, build the nodes with a known bug (GOFLAGS=-overlay=FILE, see go
// help build).
package faults
