package vclock

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/internal/wire"
)

// MaxToken is the maximum length of a token from a client, in bytes of its base64url text.
const MaxToken = 4096

// ErrToken marks a client token that is malformed, truncated or altered, or that belongs to another
// key or cluster. It must never be treated as "no context": that write would replace versions that
// the client has not seen.
var ErrToken = errors.New("not a context of this key in this cluster")

// Layout of a token, before base64url: version, time (8 bytes, big endian), clock, checksum.
const (
	tokenVersion = 1
	tokenSum     = 8
	tokenClock   = MaxToken/4*3 - 1 - 8 - tokenSum // maximum size of the clock
	countBytes   = 2                               // to encode the number of clock entries
	maxRevision  = 19                              // length of a revision; other tokens are longer

	// maxCounter is beyond what any store can count to. A token with a higher counter could make
	// counters wrap around.
	maxCounter = 1 << 62
)

// TokenCodec converts contexts to the opaque tokens that clients carry, and back. A token has a
// checksum keyed by the cluster, the bucket and the key. It protects against accidents and
// mistakes, not against forgery: the key is the cluster's identity, and the content of a token is
// no secret. Immutable; safe for concurrent use.
type TokenCodec struct {
	cluster [sha256.Size]byte
	text    *base64.Encoding
}

// NewTokenCodec returns the codec of the cluster with this identity.
func NewTokenCodec(cluster string) *TokenCodec {
	return &TokenCodec{
		cluster: sha256.Sum256([]byte("rondo context\x00" + cluster)),
		text:    base64.RawURLEncoding.Strict(), // one token, one text: padding bits must be 0
	}
}

// Encode encodes a context as the base64url token of one key. Contexts from Object.Context and
// Context.With take at most MaxToken bytes. A larger one gives a longer token, which Decode
// refuses.
func (s *TokenCodec) Encode(bucket, key string, c Context) string {
	var space [384]byte
	return string(s.AppendEncoded(space[:0], bucket, key, c))
}

// AppendEncoded appends the token that Encode returns to dst. It does not allocate if dst has room.
func (s *TokenCodec) AppendEncoded(dst []byte, bucket, key string, c Context) []byte {
	if c.IsRevision() {
		return strconv.AppendUint(dst, c.Time, 10)
	}
	var space [256]byte
	body := append(space[:0], tokenVersion)
	body = binary.BigEndian.AppendUint64(body, c.Time)
	body = AppendClock(body, c.Clock)
	sum := s.sum(bucket, key, body)
	return s.text.AppendEncode(dst, append(body, sum[:tokenSum]...))
}

// Decode reads a token that Encode made for the same key. Every error is ErrToken.
func (s *TokenCodec) Decode(bucket, key, token string) (Context, error) {
	if len(token) <= maxRevision {
		n, err := strconv.ParseUint(token, 10, 63)
		if err != nil {
			return Context{}, ErrToken
		}
		return Revision(n), nil
	}
	// The decoder would skip line breaks, so two texts would pass for one token.
	if len(token) > MaxToken || strings.IndexByte(token, '\r') >= 0 ||
		strings.IndexByte(token, '\n') >= 0 {
		return Context{}, ErrToken
	}
	b, err := s.text.DecodeString(token)
	if err != nil || len(b) < 1+8+tokenSum {
		return Context{}, ErrToken
	}
	body := b[:len(b)-tokenSum]
	sum := s.sum(bucket, key, body)
	if subtle.ConstantTimeCompare(sum[:tokenSum], b[len(body):]) != 1 {
		return Context{}, ErrToken
	}
	r := reader{Reader: wire.NewReader(body, ErrToken)}
	r.Version(tokenVersion)
	c := Context{Time: r.Fixed(), Clock: r.clock()}
	if r.End() != nil || c.Clock.highest() > maxCounter {
		return Context{}, ErrToken
	}
	return c, nil
}

// sum hashes the cluster's key, the lengths and bytes of bucket and key, and the body. Tokens
// contain only the first tokenSum bytes, which prevents length extension.
func (s *TokenCodec) sum(bucket, key string, body []byte) [sha256.Size]byte {
	var space [1024]byte
	m := append(space[:0], s.cluster[:]...)
	m = binary.AppendUvarint(m, uint64(len(bucket)))
	m = append(m, bucket...)
	m = binary.AppendUvarint(m, uint64(len(key)))
	m = append(m, key...)
	m = append(m, body...)
	return sha256.Sum256(m)
}
