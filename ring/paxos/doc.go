// Package paxos lets a majority of voters decide one value for each instance of a register
// (Lamport, "Paxos Made Simple", 2001: the synod protocol). A register has a name, an instance has
// a number. Each instance is decided once, independently of all others. Rondo's members use such a
// register to agree on the next version of the ring. It can also serve other decisions that the two
// sides of a network partition must not both make.
//
// The core (acceptor.go, proposer.go) is pure: it reads no clock and does no I/O, and the tests
// check it exhaustively. Agent drives the core: it writes promises to disk before it sends them,
// and it exchanges the messages.
//
// Safety depends on three rules outside the core. All proposers of an instance name the same
// voters. No ballot is used twice: each has a random nonce, so a proposer need not remember
// anything. No acceptor forgets its answers: a node whose disk may have been lost or rolled back
// must Abstain from the instances in which it may have voted.
package paxos
