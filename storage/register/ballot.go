package register

import (
	"errors"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Ballot is one attempt of an owner to be the holder of a replica group: the version of the ring,
// and the round under it. The counters of a register's dots begin with it, so that a version under
// a later ballot replaces every one under an earlier ballot (vclock.Register).
//
//	version of the ring (22 bits) | round (24 bits) | version of the register (18 bits)
//
// Two holders may choose the same ballot, but only one of them gets a majority for it: see Promise.
type Ballot uint64

const (
	versionBits = 18
	roundBits   = 24
	maxVersion  = 1<<versionBits - 1
	maxRound    = 1<<roundBits - 1
	maxRing     = 1<<(64-roundBits-versionBits) - 1
)

// errUsedUp means that the ring has to get another version before there can be another ballot.
var errUsedUp = errors.New("there are no ballots left under this version of the ring")

// ErrRing means that there are ballots under a later version of the ring already.
var ErrRing = errors.New("other owners know a later version of the ring")

// First returns the lowest ballot under a version of the ring. It is above all those of earlier
// versions.
func First(version uint64) Ballot {
	return Ballot(min(version, maxRing)) << (roundBits + versionBits)
}

// Next returns the lowest ballot under a version of the ring that is above b.
func (b Ballot) Next(version uint64) (Ballot, error) {
	switch next := First(version); {
	case version > maxRing:
		return 0, errUsedUp
	case next.Ring() < b.Ring():
		return 0, ErrRing
	case next > b:
		return next + 1<<versionBits, nil
	case b.round() == maxRound:
		return 0, errUsedUp
	default:
		return b&^maxVersion + 1<<versionBits, nil
	}
}

// Ring returns the version of the ring that the ballot belongs to.
func (b Ballot) Ring() uint64 { return uint64(b >> (roundBits + versionBits)) }

func (b Ballot) round() uint64 { return uint64(b>>versionBits) & maxRound }

// BallotOf returns the ballot under which a register was last written, 0 if it never was.
func BallotOf(o vclock.Object) Ballot {
	if !o.IsRegister() {
		return 0
	}
	return Ballot(o.Siblings[0].Dot.Counter) &^ maxVersion
}

// Promise is what an owner has promised for all registers of a replica group: it takes part in no
// ballot below this one. The zero Promise is none.
type Promise struct {
	Ballot Ballot
	// random, so that only one of two holders that choose the same ballot gets it promised
	Nonce  uint64
	Holder ring.NodeID
}

// Admits reports whether an owner that has made this promise may make the next one.
func (p Promise) Admits(next Promise) bool {
	return next.Ballot > p.Ballot || next == p
}
