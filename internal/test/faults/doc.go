// Package faults injects faults into clusters of real rondo processes under load, and checks the
// clients' history. The faults are kill -9, pauses, network partitions, one-way links, packet loss,
// latency, and corrupted and full disks. The package has only tests, which need the build tag
// system. Network faults need root, ip and nft; disk faults need root and mkfs.ext4.
//
// The files named proxy_* run the configurations in deploy, and need nginx and haproxy.
//
// The files named soak_* contain the soak test, which only "make soak" runs.
//
// To confirm that the tests can fail, build the nodes with a known bug (GOFLAGS=-overlay=FILE, see
// go help build).
package faults
