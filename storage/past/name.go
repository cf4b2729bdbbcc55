package past

import (
	"encoding/binary"
	"math"
	"strings"

	"github.com/rondodb/rondo/storage/vclock"
)

// Kind says what an entry or an item stands for. The values are stored.
type Kind byte

// The kinds of entries, in the order of their names.
const (
	// Created has no state. It only tells when a key was written that the store did not have.
	Created Kind = 'c'

	// Erasure hides and removes the earlier entries of its key. See ErasureName.
	Erasure Kind = 'e'

	// Final is a state that includes all earlier ones, although later clocks do not cover it: it was
	// garbage collected, or was current in a backup that has been restored.
	Final Kind = 'f'

	// Replaced is a state that a later one has replaced. As an item, it may also be the current state.
	Replaced Kind = 'r'
)

// ID identifies an entry among those of its key. The entries with one Kind and Actor are a section, in which
// the newest state comes first.
type ID struct {
	Kind Kind

	// These describe the newest version of the state.
	vclock.Dot
	Time uint64

	// Until is the time of the change that has caused the entry, and from which it is kept. It is 0 for the current state.
	Until uint64
}

// idLen is the size of an encoded ID: kind(1) actor(8) ^time(8) counter(8) until(8). ring.NewKey ignores the last
// field, so that a write can lock its entry before it has a timestamp.
const idLen = 1 + 4*8

// keyEnd follows the escaped key in a name. It sorts before all bytes of a longer key.
const keyEnd = "\x00\x01"

// Append appends the encoding of the ID, with which the name of its entry ends.
func (id ID) Append(dst []byte) []byte {
	dst = append(dst, byte(id.Kind))
	for _, field := range [...]uint64{uint64(id.Actor), ^id.Time, id.Counter, id.Until} {
		dst = binary.BigEndian.AppendUint64(dst, field)
	}
	return dst
}

// ParseID returns the ID at the end of a name that IsValidName accepts.
func ParseID[Name string | []byte](name Name) ID {
	encoded := []byte(name[len(name)-idLen:])
	field := func(i int) uint64 { return binary.BigEndian.Uint64(encoded[1+8*i:]) }
	return ID{Kind: Kind(encoded[0]), Dot: vclock.Dot{Actor: vclock.Actor(field(0)), Counter: field(2)}, Time: ^field(1), Until: field(3)}
}

// SectionAt returns the position in the ID's section at which the states up to a time begin.
func (id ID) SectionAt(time uint64) ID {
	return ID{Kind: id.Kind, Dot: vclock.Dot{Actor: id.Actor}, Time: time}
}

// SectionEnd returns the position after all entries of the ID's section.
func (id ID) SectionEnd() ID {
	return ID{Kind: id.Kind, Dot: vclock.Dot{Actor: id.Actor, Counter: math.MaxUint64}, Until: math.MaxUint64}
}

// Prefix returns what the names of a key's entries begin with. Prefixes sort like their keys.
func Prefix(key string) string { return strings.ReplaceAll(key, "\x00", "\x00\xff") + keyEnd }

// Name returns the name of an entry.
func Name(key string, id ID) string {
	var encoded [idLen]byte
	return Prefix(key) + string(id.Append(encoded[:0]))
}

// KeyOf returns the key that an entry belongs to. The result is meaningless unless the name is valid.
func KeyOf(name string) string {
	escaped := name[:max(0, len(name)-len(keyEnd)-idLen)]
	return strings.ReplaceAll(escaped, "\x00\xff", "\x00")
}

// IsValidName reports whether Name can have produced a name.
func IsValidName(name string) bool {
	key := KeyOf(name)
	if key == "" {
		return false
	}
	id := ParseID(name)
	switch id.Kind {
	case Erasure:
		return name == ErasureName(key)
	case Created, Final, Replaced:
		return name == Name(key, id) && id.Until > 0 && id.Until >= id.Time && id.Until <= math.MaxInt64
	}
	return false
}
