package message

import "github.com/rondodb/rondo/internal/wire"

// formatVersion is the first byte of every message between a coordinator and a replica. Data on
// disk is versioned separately.
const formatVersion = 1

// Encode encodes a message between a coordinator and a replica. sizeHint is the expected size in
// bytes.
func Encode(m wire.Message, sizeHint int) []byte {
	return wire.Marshal(Begin(sizeHint), m)
}

// Begin returns a new buffer with the bytes that Encode puts before a message.
func Begin(sizeHint int) []byte { return append(make([]byte, 0, sizeHint), formatVersion) }

// Decode decodes the output of Encode into m, which may hold fields that decoding depends on. The
// result aliases b.
func Decode[T any, M wire.Pointer[T]](b []byte, m T) (T, error) {
	r := wire.NewReader(b, ErrMalformed)
	r.ExpectVersion(formatVersion)
	err := wire.Unmarshal(r, M(&m))
	return m, err
}
