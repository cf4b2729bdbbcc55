package message

import "github.com/rondodb/rondo/internal/wire"

// Freshness is a replica's own estimate of whether it has missed writes of a replica group. Lower is
// better. Reads from a single replica prefer the best one. Quorums do not depend on it.
type Freshness uint8

// The levels of freshness. All but CaughtUp mean that the replica is catching up.
const (
	// CaughtUp means that the replica has no reason to believe that it has missed writes.
	CaughtUp Freshness = iota

	// Disconnected means that it was out of contact with the other owners. It cannot tell whether it
	// was away or they were.
	Disconnected

	// Restarted means that it was certainly away.
	Restarted
)

// Wire encodes or decodes the freshness.
func (f *Freshness) Wire(c *wire.Codec) { wire.Int(c, f, CaughtUp, Restarted) }
