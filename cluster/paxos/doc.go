// Package paxos implements single-decree Paxos (Lamport, "Paxos Made Simple", 2001: the synod
// protocol). A register is a named sequence of numbered instances. For each instance, a majority of
// the voters chooses one value, independently of all other instances. The voters are the nodes whose
// acceptors count. Rondo's members use one register to agree on the next revision of the ring.
//
// Safety depends on three rules outside the core:
//
//   - All proposers of an instance name the same voters.
//   - No ballot is used twice. Each has a random nonce, so a proposer need not persist anything.
//   - No acceptor forgets a promise or an accepted value. A node whose disk may have been lost or
//     rolled back must Abstain from the instances in which it may have voted.
//
// # Files
//
//   - acceptor.go, proposer.go: the core. It reads no clock and does no I/O, and the tests check it
//     exhaustively.
//   - agent.go: Agent, which connects the core to the disk and the network
//   - propose.go: runs a proposer: sends requests, retries, and backs off when preempted
//   - register.go: runs an acceptor: writes its state to disk before it replies
//   - wire.go: the encoding of messages and records
package paxos
