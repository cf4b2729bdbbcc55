package quorum

import (
	"encoding/base64"
	"fmt"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/ring"
)

// cursorVersion is the first byte of a cursor. Clients keep cursors across upgrades, so it is independent
// of the version of the messages between nodes.
const cursorVersion = 1

// maxCursorSize is the largest cursor that is decoded, in bytes. Valid cursors are far smaller, because
// they hold only one key or index entry.
const maxCursorSize = 1 << 16

// cursor is the position at which the next page of a listing begins. The number of partitions never
// changes, so a cursor stays valid across ring changes.
type cursor struct {
	// The digests tie the cursor to the listing that returned it.
	bucketDigest uint64
	scopeDigest  uint64 // of ListOptions.cursorScope

	replica.Position
}

func newCursor(bucket, scope string, position replica.Position) cursor {
	return cursor{
		bucketDigest: ring.Digest([]byte(bucket)),
		scopeDigest:  ring.Digest([]byte(scope)),
		Position:     position,
	}
}

// Wire encodes or decodes the cursor.
func (m *cursor) Wire(c *wire.Codec) {
	c.Fixed64(&m.bucketDigest)
	c.Fixed64(&m.scopeDigest)
	m.Position.Wire(c)
}

// cursorScope returns a string that identifies the options which must be the same on all pages of a
// listing.
func (o *ListOptions) cursorScope() string {
	switch {
	case o.Subsectors != nil:
		return fmt.Sprintf("%q subsectors %d", o.Prefix, o.Subsectors)
	case o.BySector:
		return fmt.Sprintf("%q sectors %d", o.Prefix, o.Sectors)
	case o.sortsByAllEntries:
		return fmt.Sprintf("%q %q %q %q %q %t all", o.Prefix, o.By, o.Is, o.From, o.To, o.Reverse)
	case o.By != "":
		return fmt.Sprintf("%q %q %q %q %q %t", o.Prefix, o.By, o.Is, o.From, o.To, o.Reverse)
	case o.From != "" || o.To != "" || o.Reverse:
		return fmt.Sprintf("%q %q %q %t", o.Prefix, o.From, o.To, o.Reverse)
	default:
		return o.Prefix
	}
}

// encodeCursor returns the opaque, URL-safe cursor that clients receive.
func encodeCursor(bucket, scope string, position replica.Position) string {
	m := newCursor(bucket, scope, position)
	return base64.RawURLEncoding.EncodeToString(wire.Marshal([]byte{cursorVersion}, &m))
}

// decodeCursor returns the position in a client's cursor. The empty cursor is the start of the listing.
// ok is false if the cursor is malformed, or belongs to another bucket or scope.
func decodeCursor(bucket, scope, text string, partitions int) (position replica.Position, ok bool) {
	if text == "" {
		return replica.Position{}, true
	}
	encoded, err := base64.RawURLEncoding.Strict().DecodeString(text)
	if err != nil || len(encoded) > maxCursorSize {
		return replica.Position{}, false
	}
	var decoded cursor
	reader := wire.NewReader(encoded, message.ErrMalformed)
	reader.ExpectVersion(cursorVersion)
	if err := wire.Unmarshal(reader, &decoded); err != nil {
		return replica.Position{}, false
	}
	sameListing := decoded == newCursor(bucket, scope, decoded.Position)
	return decoded.Position, sameListing && decoded.Partition < partitions
}
