// Package gc garbage collects tombstones and expired values, without ever resurrecting a deleted
// value. Unlike Cassandra's gc_grace_seconds, it does not rely on a grace period: a replica group is
// collected up to a cutoff timestamp only after all its owners have proved that they hold every
// version up to the cutoff. See docs/design/gc.md.
//
// # Rounds
//
// The first owner of a group coordinates its rounds. Each owner durably stores three timestamps per
// group (storage.Timestamps), which a round advances in five steps:
//
//  1. ASK: every member reports its clock. The cutoff is at least one second before the slowest clock,
//     so a fast clock cannot advance any timestamp or expire a value early. Every member that is not an
//     owner reports a timestamp up to which it creates no more versions in hints, which limits the
//     cutoff too. Every member then confirms that it stores no hinted objects for the partition. Every
//     owner confirms that it has not lost data and that its Merkle tree is valid. From now on, owners
//     reject requests of earlier rounds.
//  2. CLOSE: every owner sets its closed timestamp to the cutoff, and no longer creates versions at
//     or below it. Future owners inherit the timestamp in an exchange. Every version up to the cutoff
//     is now stored on some owner, or has been superseded there.
//  3. Exchange: the coordinator runs an anti-entropy exchange with every other owner, and then again
//     with all but the last. Every owner has now seen all versions up to the cutoff.
//  4. COMMIT: every owner sets its stable timestamp to the cutoff. From now on, it treats any unknown
//     version at or below the cutoff as garbage collected, and rejects it.
//  5. COLLECT: once all owners have committed, they set their collected timestamp to the cutoff, and
//     may remove objects that consist only of tombstones and expired values up to it. A stale replica
//     that appears later is below the stable timestamp of every owner.
//
// # Failures
//
// A round may stop at any point and any node may crash, because every prefix of a round is safe. A
// closed timestamp only makes new timestamps larger. An exchange is always safe. A stable timestamp
// has no effect until something is removed, because until then the owner knows every version up to
// it. COLLECT is sent only after all owners have committed, and a commit is never undone.
//
// For the same reasons, messages may be delayed, duplicated or reordered. CLOSE and COMMIT carry the
// receiver's session number, which changes with every ASK and every restart, because a restart may
// lose writes that the exchange saw but that were not yet on disk. A store that loses data loses its
// stable timestamp when it starts recovering. It then rejects COMMIT and COLLECT until it has
// recovered and taken part in a complete new round.
//
// An unavailable member blocks all groups, because it may be accepting writes as a fallback replica.
// Meanwhile, the Shrinker frees the space of expired values.
//
// # Ring changes
//
// A new ring version aborts a round, because nodes reject requests with another version, and no round
// starts during a ring change. Commits remain valid for new owners. Before a new owner serves, it has
// synced with all old owners that are not lost, and its stable timestamp is at least their highest
// collected timestamp. Before it creates versions, it has their highest closed timestamp. If only a
// lost owner committed a cutoff, all other owners have at least closed it. A former owner resets its
// stable timestamp before it evicts its data.
//
// # Files
//
//   - collector.go: scheduling of rounds, and removal of collected objects
//   - round.go: the coordinator's side of a round
//   - handler.go: the participant's side
//   - shrinker.go: expiry markers, while rounds are blocked
//   - messages.go: the wire format
//   - status.go: what operators see
package gc
