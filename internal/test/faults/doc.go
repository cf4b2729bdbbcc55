// Package faults breaks clusters of real rondo processes while clients write and read, and has the
// checkers judge what the clients saw. Its faults are kill -9, pauses, splits, one-way cuts, loss,
// delay, and damaged and full disks. It has only tests. The long ones run if RONDO_FAULTS is set
// ("make faults", CI), and otherwise say that they are skipped. Splits need root, ip and nft. If
// RONDO_REQUIRE_FAULTS is set too, a test that cannot run fails.
//
// To see that the tests can fail, build the nodes with a known bug (GOFLAGS=-overlay=FILE, see go
// help build).
package faults
