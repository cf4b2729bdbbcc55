package register

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/rondodb/rondo/ring"
)

// ID is the idempotency key of a request. A request with an ID changes a register at most once, however
// often it is retried. The zero ID means that the request has none.
type ID struct {
	client uint64    // hash of the client's name, or of the UUID if the client gave no name
	uuid   [2]uint64 // of version 7, so it begins with a timestamp
}

// MaxAhead is how far in the future the time of an ID may be, according to the coordinator's clock.
// It matters because revisions are timestamps too, and are later than the ID of the request that
// produces them.
const MaxAhead = time.Minute

// errID describes the syntax of an ID.
var errID = errors.New(`want a UUID of version 7, such as "01960000-0000-7000-8000-000000000001", or a client's name, "/", and such a UUID; to make one, replace the first 12 hexadecimal digits of a random UUID with the Unix time in milliseconds, and the next digit with 7`)

// ParseID parses a UUID of version 7 (RFC 9562, section 5.7), or a client name followed by "/" and
// such a UUID. For each named client, a register remembers only the newest request. Such a client must
// therefore send its requests for one register sequentially, with increasing UUIDs.
func ParseID(s string) (ID, error) {
	client := ""
	uuidText := s
	if slash := strings.LastIndexByte(s, '/'); slash >= 0 {
		client = s[:slash]
		uuidText = s[slash+1:]
		if client == "" {
			return ID{}, errID
		}
	}

	parsed, ok := parseUUIDv7(uuidText)
	if !ok {
		return ID{}, errID
	}
	if client == "" {
		client = string(parsed[:])
	}
	return ID{
		client: ring.Digest([]byte(client)),
		uuid:   [2]uint64{binary.BigEndian.Uint64(parsed[:8]), binary.BigEndian.Uint64(parsed[8:])},
	}, nil
}

// NewID returns the ID of a named client's request, like ParseID. IDs of the same millisecond are
// ordered by sequence.
func NewID(client string, at time.Time, sequence uint64) ID {
	const version = 7 << 12
	return ID{
		client: ring.Digest([]byte(client)),
		uuid:   [2]uint64{uint64(at.UnixMilli())<<16 | version, sequence},
	}
}

// parseUUIDv7 parses a UUID of version 7 in its standard text form.
func parseUUIDv7(text string) (id uuid.UUID, ok bool) {
	const standardLength = 36 // uuid.Parse accepts other forms too
	id, err := uuid.Parse(text)
	return id, err == nil && len(text) == standardLength && id[6]>>4 == 7
}

// Time returns when the ID was generated, according to the client's clock, with millisecond precision.
func (id ID) Time() time.Time { return time.UnixMilli(int64(id.millis())) }

func (id ID) millis() uint64 { return id.uuid[0] >> 16 }

// minRevision returns the end of the millisecond in which the ID was generated, in nanoseconds since
// 1970. Every revision that the request produces is higher. It returns 0 for the zero ID.
func (id ID) minRevision() uint64 {
	if id == (ID{}) {
		return 0
	}
	return (id.millis() + 1) * uint64(time.Millisecond)
}

// compare orders IDs by their UUIDs, and so by their times.
func (id ID) compare(other ID) int { return slices.Compare(id.uuid[:], other.uuid[:]) }

// Append appends the 24 bytes of the ID to dst.
func (id ID) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, id.client)
	dst = binary.BigEndian.AppendUint64(dst, id.uuid[0])
	return binary.BigEndian.AppendUint64(dst, id.uuid[1])
}

// IDLen is the length of an ID in bytes.
const IDLen = 24

// DecodeID is the inverse of ID.Append. b must have at least IDLen bytes.
func DecodeID(b []byte) (id ID) {
	id.client = binary.BigEndian.Uint64(b)
	id.uuid = [2]uint64{binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])}
	return id
}
